//go:build !race

package swarm

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// mountPoint is where a host has a disk for a volume.
type mountPoint string

// The values appear in traces.
const (
	atVolumes mountPoint = "volumes/"
	atFolder  mountPoint = "the volume's folder"
	atData    mountPoint = "_data"
)

// awayDisk is a disk that was not mounted at a boot. An empty directory stands in its place.
type awayDisk struct {
	host *host
	at   mountPoint
	dir  string // where it belongs
	kept string // where it is
}

// powerOff cuts the host's power, until bringBack.
func (r *dataRun) powerOff(h *host) {
	if h.currentEngine() != nil {
		h.start() // crash needs a daemon
		h.crash(true)
	}
}

// cutOff separates the host from all others, until bringBack.
func (r *dataRun) cutOff(h *host) { r.setCut(h, 1) }

func (r *dataRun) setCut(h *host, cut int) {
	r.net.update(func() {
		for _, other := range r.hosts {
			if other != h {
				r.net.cut[path{h.ip, other.ip}], r.net.cut[path{other.ip, h.ip}] = cut, cut
			}
		}
	})
}

// bootWithoutDisk reboots the host without a volume's disk. Unless that is dead, bringBack mounts it again.
func (r *dataRun) bootWithoutDisk(h *host, volume string, at mountPoint, dead bool) {
	r.powerOff(h)
	advanceTime(time.Second) // what the host has sent still arrives

	// A rename cannot make _data a disk of its own, so the engine must have seen files to tell the difference.
	note, _ := os.ReadFile(filepath.Join(h.volumesDir(), volume, "disk.json"))
	if !strings.Contains(string(note), "Filled") {
		at = atVolumes
	}

	dirs := map[mountPoint]string{
		atVolumes: h.volumesDir(),
		atFolder:  filepath.Dir(h.dataDir(volume)),
		atData:    h.dataDir(volume),
	}

	disk := awayDisk{host: h, at: at, dir: dirs[at]}
	r.oracle.excuse(func() { disk.kept = r.swapForEmpty(disk.dir) })
	if !dead {
		r.awayDisks = append(r.awayDisks, disk)
	}

	h.start()
}

// swapForEmpty puts an empty directory in the place of dir, and returns where that is now.
func (r *dataRun) swapForEmpty(dir string) string {
	r.swaps++
	kept := filepath.Join(r.opts.Dir, fmt.Sprint("away-", r.swaps))
	if err := errors.Join(os.Rename(dir, kept), os.Mkdir(dir, 0o701)); err != nil {
		r.failf("taking a disk away: %v", err)
	}
	return kept
}

// mountDisks reboots the host with the disks that are away. The disk at volumes/ covers whatever has been put there.
// A volume's own disk stays off if the volume has gone on without it.
func (r *dataRun) mountDisks(h *host) {
	for i, disk := range slices.Backward(r.awayDisks) {
		if disk.host != h {
			continue
		}

		r.powerOff(h)
		advanceTime(time.Second)
		r.awayDisks = slices.Delete(r.awayDisks, i, i+1)
		files, err := os.ReadDir(disk.dir)
		if errors.Is(err, fs.ErrNotExist) || len(files) > 0 && disk.at != atVolumes {
			continue
		}

		r.tracef("%s has its disk at %s again", h.name, disk.at)
		r.oracle.excuse(func() {
			r.swapForEmpty(disk.dir)
			if err := errors.Join(os.Remove(disk.dir), os.Rename(disk.kept, disk.dir)); err != nil {
				r.failf("mounting a disk: %v", err)
			}
		})
	}
}

// bringBack ends the host's faults, and lets it join if it is no member.
func (r *dataRun) bringBack(h *host) {
	r.mountDisks(h)
	r.setCut(h, 0)
	h.clockOffset.Store(0)
	h.start()

	n, member := store.Get[*cluster.Node](r.snapshot(), h.id())
	switch {
	case !member:
		r.forceLeave(h)
		_ = r.join(h, false, r.managers...) // the next call tries again
	case n.Spec.Availability != swarm.NodeAvailabilityActive:
		r.setAvailability(h, swarm.NodeAvailabilityActive)
	}
}

func (r *dataRun) setAvailability(h *host, to swarm.NodeAvailability) {
	r.updateNode(h, func(s *swarm.NodeSpec) { s.Availability = to })
}

// scrap switches a worker off and runs `node rm` without --force. If Shoal allows that, the disks are thrown away. That
// is no excuse for losing a volume in which the node has had a part; of other leftovers, the managers cannot know.
func (r *dataRun) scrap(h *host) {
	r.powerOff(h)
	advanceTime(downTime)

	var known []string
	for v := range store.List[*cluster.Volume](r.snapshot()) {
		if slices.Contains(v.Nodes(), h.id()) && !isScratch(v) {
			known = append(known, v.Name)
		}
	}

	if r.command(http.MethodDelete, "/nodes/"+h.id(), nil) {
		r.oracle.excuse(func() { r.swapForEmpty(h.volumesDir()) }, known...)
		r.awayDisks = slices.DeleteFunc(r.awayDisks, func(d awayDisk) bool { return d.host == h })
	}
}

// removeNode makes a worker leave, and removes its node with --force if need be. Its disks stay as they are.
func (r *dataRun) removeNode(h *host) {
	id := h.id()
	h.start()
	if id == "" || !r.forceLeave(h) {
		return
	}

	advanceTime(time.Second)
	if r.command(http.MethodDelete, "/nodes/"+id, nil) {
		return
	}

	for v := range r.snapshot().VolumesByHome(id) {
		if v.Settings.Copies == 0 { // --force leaves such data behind
			r.oracle.giveUp(v.Name)
		}
	}
	r.command(http.MethodDelete, "/nodes/"+id+"?force=1", nil)
}

// downTime is how long the managers may take to notice that a host is gone.
const downTime = 12 * time.Second

// passADay lets old data expire. Only the keepers' uptime leaps, once the news of the latest faults has spread.
func (r *dataRun) passADay() {
	advanceTime(downTime)
	for _, h := range r.hosts {
		h.uptimeOffset.Add(int64(25 * time.Hour))
	}
	advanceTime(2 * time.Second)

	for _, h := range r.hosts { // a keeper sweeps after it has connected, and else only once an hour
		for _, m := range r.managers {
			r.net.reset(h.ip, m.ip)
		}
	}
	advanceTime(3 * time.Second)
}

// jumpClock puts the leader's clock a year ahead, until bringBack, or for d if that is not 0.
func (r *dataRun) jumpClock(d time.Duration) {
	leader := r.leader()
	if leader == nil {
		return
	}

	leader.clockOffset.Store(int64(year))
	if d > 0 {
		advanceTime(d)
		leader.clockOffset.Store(0)
	}
}

// endFaults brings all hosts back, and waits until they are ready.
func (r *dataRun) endFaults() {
	r.tracef("> all faults end")
	for range 30 {
		for _, h := range r.hosts {
			r.bringBack(h)
		}

		advanceTime(2 * time.Second)
		if !slices.ContainsFunc(r.hosts, func(h *host) bool { return !r.isReady(h) }) {
			return
		}
	}

	r.failf("not all hosts are ready a minute after the last fault")
}

func (r *dataRun) isReady(h *host) bool {
	n, member := store.Get[*cluster.Node](r.snapshot(), h.id())
	return member && n.Status.State == swarm.NodeStateReady && n.Spec.Availability == swarm.NodeAvailabilityActive
}
