//go:build !race

package swarm

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/volume/treecopy"
)

const (
	// writeInterval is how often every task writes, and every disk is looked at.
	writeInterval = 470 * time.Millisecond
	// dataFile is a volume's only file. It holds a [write].
	dataFile = "write"
	// scratch stands for the volume's name in what the second replica of the database writes. Nobody misses that.
	scratch = "scratch"
)

// write is the content of a volume. Serial numbers rise through a run; the zero value is an empty folder.
type write struct {
	volume string
	serial int
}

func readWrite(dataDir string) (w write) {
	text, _ := os.ReadFile(filepath.Join(dataDir, dataFile))
	_, _ = fmt.Sscan(string(text), &w.volume, &w.serial) // a folder without the file is empty
	return w
}

// dataSet is what the oracle knows of the data under one volume name.
type dataSet struct {
	last int // the last confirmed write
	// kept is the newest write that a mounted disk has been seen to hold. Only a fault of a disk lowers it.
	kept int
	// diverged lists the last writes of homes that were replaced by a copy. Only a user may delete those.
	diverged []int
	// recovered is what a copy had when it took over, or nil if none has since the last write.
	recovered *write
	// fallbacks lists the hosts whose data the swarm has known of since the volume was lost.
	fallbacks []*host
	// givenUp means that the user has said, since the last write, that tasks may do without the data.
	givenUp bool
}

// dataOracle writes for the tasks, and checks that Shoal loses none of it. It judges by the files on the disks. Of the
// swarm's records it reads only that a recovery has happened.
//
// It writes and checks only while every other goroutine is blocked, so it sees one instant. world.mu guards its fields
// against noteRecords at other times.
type dataOracle struct {
	world  *world
	sets   map[string]*dataSet // by volume name
	serial int
	epochs map[string]uint64 // by volume ID
	hosts  map[string]*host  // by each node ID that they have had
	// activeAt holds when each slot last used its volumes.
	activeAt map[string]time.Time

	moves, recoveries int
}

// run writes and checks until done is closed.
func (o *dataOracle) run(done <-chan struct{}) {
	for {
		select {
		case <-time.After(writeInterval):
		case <-done:
			return
		}

		synctest.Wait()
		for _, h := range o.world.hosts {
			tasks := h.runningTasks()
			for _, id := range slices.Sorted(maps.Keys(tasks)) {
				o.writeAs(h, tasks[id])
			}
		}

		o.checkDisks()
	}
}

// slotOf returns SERVICE.SLOT of a task's container.
func slotOf(c container.Summary) string {
	return strings.TrimSuffix(c.Labels["com.docker.swarm.task.name"], "."+c.Labels["com.docker.swarm.task.id"])
}

// writeAs does a task's next write to each of its volumes, after checking what it finds there.
func (o *dataOracle) writeAs(h *host, c container.Summary) {
	if slices.ContainsFunc(c.Mounts, func(m container.MountPoint) bool { return h.isFrozen(m.Name) }) {
		return
	}

	o.activeAt[slotOf(c)] = time.Now()
	for _, m := range c.Mounts {
		dir := h.dataDir(m.Name)
		found, next := readWrite(dir), write{volume: scratch}
		switch {
		case slotOf(c) != dbService+".2":
			next = o.confirmWrite(h, slotOf(c), m.Name, found)
		case found != write{}:
			continue
		}

		text := fmt.Appendln(nil, next.volume, next.serial)
		if err := os.WriteFile(filepath.Join(dir, dataFile), text, 0o600); err != nil {
			o.world.failf("%s cannot write on %s: %v", slotOf(c), h.name, err)
		}
	}
}

// confirmWrite checks that a task has found the volume's last write, and returns the next.
func (o *dataOracle) confirmWrite(h *host, slot, volume string, found write) write {
	s := o.sets[volume]
	switch {
	case s == nil:
		s = &dataSet{}
		o.sets[volume] = s
	case s.givenUp, found == write{volume, s.last}:
	case s.recovered != nil && found == *s.recovered:
		o.world.tracef("%s goes back from write %d to %d", volume, s.last, found.serial)
	case found == write{}:
		o.world.failf("%s runs on %s with an empty folder in place of %s", slot, h.name, volume)
	default:
		o.world.failf("%s finds write %d of %s on %s, want write %d of %s",
			slot, found.serial, found.volume, h.name, s.last, volume)
	}

	o.serial++
	*s = dataSet{last: o.serial, kept: o.serial, diverged: s.diverged}
	return write{volume, o.serial}
}

// noteRecords notes the moves and recoveries that a log entry has completed. The nodes have not heard of it yet.
func (o *dataOracle) noteRecords(snap *store.Snapshot) {
	for n := range store.List[*cluster.Node](snap) {
		i := slices.IndexFunc(o.world.hosts, func(h *host) bool { return h.name == n.Description.Hostname })
		if i >= 0 {
			o.hosts[n.ID] = o.world.hosts[i]
		}
	}

	for v := range store.List[*cluster.Volume](snap) {
		if !isScratch(v) {
			o.noteFallbacks(v)
		}

		before := o.epochs[v.ID]
		o.epochs[v.ID] = v.Epoch
		switch {
		case before == 0, before == v.Epoch:
		case v.LastMove.Source == cluster.SourceHome:
			o.moves++
		default:
			o.recoveries++
			o.noteRecovery(v)
		}
	}
}

// noteFallbacks collects the hosts that the swarm relies on, for as long as a volume is lost.
func (o *dataOracle) noteFallbacks(v *cluster.Volume) {
	switch s := o.sets[v.Name]; {
	case s == nil:
	case v.LostAt.IsZero():
		s.fallbacks = nil
	default:
		for _, id := range v.FallbackNodes() {
			s.fallbacks = append(s.fallbacks, o.hosts[id])
		}
	}
}

// noteRecovery lets the tasks go back to the copy of the new home, and protects what the former one has.
func (o *dataOracle) noteRecovery(v *cluster.Volume) {
	home, former := o.hosts[v.Home], o.hosts[v.Former[len(v.Former)-1].Node]
	s := o.sets[v.Name]
	if s == nil || isScratch(v) {
		return
	}

	copied := readWrite(filepath.Join(home.volumesDir(), "_copies", v.ID, "copy", "_data"))
	s.recovered = &copied
	if w := readWrite(former.dataDir(v.Name)); w.volume == v.Name && w.serial > copied.serial {
		s.diverged = append(s.diverged, w.serial)
	}
}

// isScratch reports whether only the database's second replica has run with the volume.
func isScratch(v *cluster.Volume) bool {
	return len(v.Users) == 1 && v.Users[0].Service == dbService && v.Users[0].Slot == 2
}

// listWrites returns what the host's mounted disks hold: in volumes, in old data and in complete copies.
func (h *host) listWrites() (all []write) {
	volumes, _ := os.ReadDir(h.volumesDir()) // the disk may be missing
	for _, d := range volumes {
		all = append(all, readWrite(h.dataDir(d.Name())))
	}

	return append(all, h.listCopies()...)
}

// hasFallback reports whether the host has a complete copy of the volume, or data that it has handed over.
func (h *host) hasFallback(volume string) bool {
	all := h.listCopies()
	oldData, _ := filepath.Glob(filepath.Join(h.volumesDir(), volume+"@*")) // the pattern is valid
	for _, dir := range oldData {
		if record, _ := os.ReadFile(filepath.Join(dir, "volume.json")); strings.Contains(string(record), "HandedOver") {
			all = append(all, readWrite(filepath.Join(dir, "_data")))
		}
	}
	return newestOf(all, volume) > 0
}

// listCopies returns what the host's complete copies hold.
func (h *host) listCopies() (all []write) {
	copies, _ := os.ReadDir(filepath.Join(h.volumesDir(), "_copies"))
	for _, d := range copies {
		dir := filepath.Join(h.volumesDir(), "_copies", d.Name(), "copy")
		if v := treecopy.ReadVersion(dir); v != nil && v.Epoch != 0 {
			all = append(all, readWrite(filepath.Join(dir, "_data")))
		}
	}

	return all
}

// listWrites returns what all mounted disks hold, also those of hosts that are switched off.
func (o *dataOracle) listWrites() (all []write) {
	for _, h := range o.world.hosts {
		all = append(all, h.listWrites()...)
	}
	return all
}

func newestOf(all []write, volume string) (serial int) {
	for _, w := range all {
		if w.volume == volume {
			serial = max(serial, w.serial)
		}
	}
	return serial
}

// checkDisks checks that the newest data of each volume is still on some disk. A disk that is away does not count,
// since nobody knows whether it returns.
func (o *dataOracle) checkDisks() {
	all := o.listWrites()
	for name, s := range o.sets {
		newest := newestOf(all, name)
		if newest < s.kept && !s.givenUp {
			o.world.failf("the last copy of %s is gone: the disks had write %d, and have %d", name, s.kept, newest)
		}
		s.kept = newest

		s.diverged = slices.DeleteFunc(s.diverged, func(serial int) bool {
			gone := !slices.Contains(all, write{name, serial})
			if gone {
				o.world.failf("write %d of %s, which a recovery left behind, is gone", serial, name)
			}
			return gone
		})
	}
}

// excuse runs a fault that takes data off the disks, and accepts what is left, except of the volumes in needed.
func (o *dataOracle) excuse(fault func(), needed ...string) {
	fault()

	o.world.mu.Lock()
	defer o.world.mu.Unlock()

	all := o.listWrites()
	for name, s := range o.sets {
		if !slices.Contains(needed, name) {
			s.kept = newestOf(all, name)
		}
		s.diverged = slices.DeleteFunc(s.diverged, func(n int) bool { return !slices.Contains(all, write{name, n}) })
	}
}

// isRecoverable reports whether Shoal owes the user a way back to a volume's data: it lies under its name on some
// host, or on one that the swarm has known of since the loss. Leftovers from before that do not count.
func (o *dataOracle) isRecoverable(volume string) bool {
	o.world.mu.Lock()
	defer o.world.mu.Unlock()

	s := o.sets[volume]
	return s != nil && slices.ContainsFunc(o.world.hosts, func(h *host) bool {
		isFallback := slices.Contains(s.fallbacks, h) && h.hasFallback(volume)
		return isFallback || s.recovered == nil && readWrite(h.dataDir(volume)) == write{volume, s.last}
	})
}

// giveUp notes the user's word that the tasks may do without a volume's data.
func (o *dataOracle) giveUp(volume string) {
	o.world.mu.Lock()
	defer o.world.mu.Unlock()

	if s := o.sets[volume]; s != nil {
		s.givenUp = true
	}
}
