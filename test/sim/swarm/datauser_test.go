//go:build !race

package swarm

import (
	"context"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
)

// The stack has a database with copies, whose replicas use one volume name, and files with a volume for each replica.
// Those have no copies, so all that can save them is what a move has left behind.
const (
	dbService    = "db"
	filesService = "files"
)

// adviceTimeout is how long the user follows advice before all tasks must run. It covers a recovery under a lease.
const adviceTimeout = 3 * time.Minute

// command sends a request to a manager, and reports whether it succeeded.
func (r *dataRun) command(method, path string, body any) (ok bool) {
	if body, isVolume := body.(cluster.VolumeRequest); isVolume {
		r.tracef("  volume %s, node %s", body.Volume, r.nameOf(body.Node))
	}

	r.tryHosts(0, func(h *host) bool {
		if slices.Contains(r.workers, h) {
			return false
		}

		resp, err := r.call(h, requestTimeout, method, path, body)
		ok = err == nil && resp.status < http.StatusMultipleChoices
		return err == nil && resp.status != http.StatusServiceUnavailable
	})
	return ok
}

func (r *dataRun) nameOf(nodeID string) string {
	if h := r.hostOf(nodeID); h != nil && nodeID != "" {
		return h.name
	}
	return nodeID
}

// deploy creates or updates a service of the stack. It updates start-first, and replaces tasks if its version changes.
func (r *dataRun) deploy(name string) bool {
	spec := serviceSpec(name, name, r.replicas[name])
	spec.Labels[cluster.LabelStack] = "shop"
	spec.EndpointSpec = nil
	spec.UpdateConfig = &swarm.UpdateConfig{Parallelism: 1, Order: swarm.UpdateOrderStartFirst}
	spec.TaskTemplate.ForceUpdate = r.version

	volumes, options := []string{"files{{.Task.Slot}}"}, &mount.VolumeOptions{}
	if name == dbService {
		volumes, options.Labels = r.dbVolumes, r.dbLabels
	}

	c := spec.TaskTemplate.ContainerSpec
	for i, v := range volumes {
		m := mount.Mount{Type: mount.TypeVolume, Source: v, Target: fmt.Sprint("/", i), VolumeOptions: options}
		c.Mounts = append(c.Mounts, m)
	}

	if old, ok := r.snapshot().ServiceByName(name); ok {
		return r.command(http.MethodPost, fmt.Sprintf("/services/%s/update?version=%d", name, old.Version.Index), spec)
	}
	return r.command(http.MethodPost, "/services/create", spec)
}

func (r *dataRun) deployStack() {
	r.deploy(dbService)
	r.deploy(filesService)
}

func (r *dataRun) removeStack() {
	r.command(http.MethodDelete, "/services/"+dbService, nil)
	r.command(http.MethodDelete, "/services/"+filesService, nil)
}

func (r *dataRun) scale(service string, replicas uint64) {
	before := r.replicas[service]
	r.replicas[service] = replicas
	if !r.deploy(service) {
		r.replicas[service] = before
	}
}

func (r *dataRun) move(ref string, to *host) bool {
	return r.command(http.MethodPost, shoalapi.PathVolumeMove, cluster.VolumeRequest{Volume: ref, Node: to.id()})
}

// listVolumes is `volume ls --swarm`. It returns nothing while no manager answers.
func (r *dataRun) listVolumes() (all []cluster.VolumeStatus) {
	r.tryHosts(0, func(h *host) bool {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		defer cancel()
		return h.get(ctx, shoalapi.PathVolumes, &all) == nil
	})
	return all
}

var (
	// waysOut splits a problem's text into its alternatives, each of which is one or more commands.
	waysOut        = regexp.MustCompile(`\. Or,? |, or `)
	advisedCommand = regexp.MustCompile(`shoal volume (adopt|recover|move|forget) ([\w:]+)(?: (\w+))?`)
)

// followAdvice takes the first way out that works, of those that Shoal names for lost volumes.
func (r *dataRun) followAdvice() {
	for _, v := range r.listVolumes() {
		for _, p := range v.Problems {
			if p.Kind != cluster.VolumeLost {
				continue
			}

			r.tracef("advice: %s", p.Text)
			if slices.ContainsFunc(waysOut.Split(p.Text, -1), func(way string) bool { return r.takeWay(v, way) }) {
				return
			}
		}
	}
}

// takeWay runs the commands in the text until one fails, and reports whether the first has succeeded.
func (r *dataRun) takeWay(lost cluster.VolumeStatus, way string) (begun bool) {
	if strings.Contains(way, "give it up") && !r.agreeToStartEmpty(lost) {
		return false
	}

	for _, words := range advisedCommand.FindAllStringSubmatch(way, -1) {
		if !r.runAdvised(lost, words[1], words[2], words[3]) {
			break
		}
		begun = true
	}
	return begun
}

// agreeToStartEmpty gives the volume up, unless a disk has data that Shoal should know of.
func (r *dataRun) agreeToStartEmpty(lost cluster.VolumeStatus) bool {
	if v, ok := store.Get[*cluster.Volume](r.snapshot(), lost.ID); ok && isScratch(v) {
		return true
	}
	if len(r.awayDisks) > 0 || r.oracle.isRecoverable(lost.Name) {
		return false
	}

	r.oracle.giveUp(lost.Name)
	return true
}

// runAdvised runs a `shoal volume` command, and reports whether it succeeded.
func (r *dataRun) runAdvised(lost cluster.VolumeStatus, verb, arg, secondArg string) bool {
	switch verb {
	case "adopt": // "if it is still there"
		h := r.oracle.hosts[arg]
		req := cluster.VolumeRequest{Volume: secondArg, Node: arg}
		isThere := h != nil && readWrite(h.dataDir(secondArg)) != write{} // this user restores nothing by hand
		return isThere && r.command(http.MethodPost, shoalapi.PathVolumeAdopt, req)
	case "recover":
		return r.recoverVolume(lost)
	case "move":
		return slices.ContainsFunc(r.hosts, func(h *host) bool { return r.move(arg, h) })
	}

	return r.command(http.MethodPost, shoalapi.PathVolumeForget, cluster.VolumeRequest{Volume: arg})
}

// recoverVolume is `volume recover`, by a user who tells the truth when asked whether the home is switched off.
func (r *dataRun) recoverVolume(v cluster.VolumeStatus) bool {
	if home := r.hostOf(v.HomeID); v.MayWrite && home != nil && home.currentEngine() != nil {
		return false
	}

	return slices.ContainsFunc(v.Copies, func(c cluster.CopyStatus) bool {
		req := cluster.VolumeRequest{Volume: v.Ref, Node: c.NodeID, Force: c.Mismatch != ""}
		return !c.Down && !c.At.IsZero() && r.command(http.MethodPost, shoalapi.PathVolumeRecover, req)
	})
}

// expectTasks follows Shoal's advice until each slot of the deployed services has written, and thus found its data.
func (r *dataRun) expectTasks() {
	var missing string
	for began := time.Now(); time.Since(began) < adviceTimeout && !r.hasFailed(); r.followAdvice() {
		advanceTime(4 * time.Second)
		if missing = r.findIdleSlot(); missing == "" {
			return
		}
	}

	if !r.hasFailed() {
		r.failf("after following the advice for %v, %s", adviceTimeout, missing)
	}
}

// findIdleSlot describes a slot that does not run with its data, or returns "".
func (r *dataRun) findIdleSlot() string {
	snap := r.snapshot()
	for s := range store.List[*cluster.Service](snap) {
		for slot := 1; slot <= int(s.Replicas()); slot++ {
			name := fmt.Sprint(s.Spec.Name, ".", slot)
			if time.Since(r.oracle.activeAt[name]) <= writeInterval {
				continue
			}

			var states []string
			for t := range snap.TasksByService(s.ID) {
				if t.WantsToRun() {
					states = append(states, fmt.Sprintf("slot %d is %s (%s)", t.Slot, t.Status.State, t.Status.Err))
				}
			}
			return name + " does not run: " + strings.Join(states, ", ")
		}
	}

	return ""
}
