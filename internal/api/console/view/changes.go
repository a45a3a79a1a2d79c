package view

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/text"
)

// DescribeChanges words the changes of a dry run. The result has none of the IDs that the run made up, so that equal
// runs have equal descriptions. It leaves out the configs that hold revisions.
func DescribeChanges(changes []shoalapi.DryRunChange, before, after *store.Snapshot) []wire.Change {
	out := []wire.Change{}
	for _, c := range changes {
		if config, ok := store.Get[*cluster.Config](after, c.ID); ok && revisionNumber(config) != 0 {
			continue
		}
		if config, ok := store.Get[*cluster.Config](before, c.ID); ok && revisionNumber(config) != 0 {
			continue
		}

		change := wire.Change{
			Kind:   c.Kind,
			Action: c.Action,
			Name:   c.Name,
			Fields: describeFields(c.Fields, after, before),
			Effect: describeEffect(c, after),
		}

		// A rotation renames the old version and creates the new one.
		switch v := versionOf(after, c.ID); {
		case v.VersionOf != "" && versionOf(before, c.ID).VersionOf == "":
			continue
		case v.Number > 1 && c.Action == "create":
			change.Action = "rotate"
			change.Fields = []wire.Field{{Path: "Version", From: fmt.Sprint(v.Number - 1), To: fmt.Sprint(v.Number)}}
			change.Effect = "the old content becomes " + cluster.VersionedName(c.Name, v.Number-1)
		}

		out = append(out, change)
	}
	return out
}

// versionOf returns the zero value unless id is that of a secret or config.
func versionOf(snap *store.Snapshot, id string) cluster.Versioned {
	if s, ok := store.Get[*cluster.Secret](snap, id); ok {
		return s.Versioned
	}
	if c, ok := store.Get[*cluster.Config](snap, id); ok {
		return c.Versioned
	}
	return cluster.Versioned{}
}

func describeEffect(c shoalapi.DryRunChange, after *store.Snapshot) string {
	if n, ok := store.Get[*cluster.Node](after, c.ID); ok && n.Spec.Availability == swarm.NodeAvailabilityDrain {
		return describeDrain(n, after)
	}
	if c.Tasks == nil {
		return ""
	}

	var parts []string
	if c.Tasks.Runs {
		parts = append(parts, "the job runs")
	}
	if n := c.Tasks.Started; n > 0 {
		parts = append(parts, text.Count(n, "task")+" started")
	}
	if n := c.Tasks.Stopped; n > 0 {
		parts = append(parts, text.Count(n, "task")+" stopped")
	}
	if svc, ok := store.Get[*cluster.Service](after, c.ID); ok && c.Tasks.Replaced > 0 {
		parts = append(parts, text.Count(c.Tasks.Replaced, "task")+" replaced"+describePace(svc, c.Tasks.Replaced))
	}

	if len(parts) == 0 && c.Action == "update" {
		return "no task is touched"
	}
	return strings.Join(parts, ", ")
}

func describePace(svc *cluster.Service, replaced int) string {
	config := svc.Spec.UpdateConfig
	if updateIs(svc, swarm.UpdateStateRollbackStarted) {
		config = svc.Spec.RollbackConfig
	}

	switch {
	case replaced == 1:
		return ""
	case config == nil:
		return ", 1 at a time"
	case config.Parallelism == 0, config.Parallelism >= uint64(replaced):
		return ", all at once"
	}
	return fmt.Sprintf(", %d at a time", config.Parallelism)
}

func describeDrain(drained *cluster.Node, after *store.Snapshot) string {
	stopped := 0
	for t := range after.TasksByNode(drained.ID) {
		if isCurrent(t) && !t.IsAttachment() {
			stopped++
		}
	}
	if stopped == 0 {
		return "no task is touched"
	}

	effect := text.Count(stopped, "task") + " stopped"
	if volumes := len(slices.Collect(after.VolumesByHome(drained.ID))); volumes > 0 {
		effect += ", with the data of " + text.Count(volumes, "volume") + " on this node"
	}

	for n := range store.List[*cluster.Node](after) {
		if n.Spec.Availability == swarm.NodeAvailabilityActive && n.Status.State == swarm.NodeStateReady {
			return effect + "; replicas start on other nodes that fit them"
		}
	}
	return effect + ", and no other node is active"
}

// describeFields shortens paths, adds units, and replaces IDs by their names in the first snapshot that has them.
func describeFields(fields []shoalapi.DryRunField, snaps ...*store.Snapshot) (out []wire.Field) {
	var pairs []string
	for _, f := range fields {
		for _, id := range []string{f.From, f.To} {
			if name := findName(id, snaps); name != "" {
				pairs = append(pairs, id, name)
			}
		}
	}

	names := strings.NewReplacer(pairs...)
	for _, f := range fields {
		if isNoise(f) {
			continue
		}

		path := shortenPath(f.Path)
		out = append(out, wire.Field{
			Path: names.Replace(path),
			From: formatValue(path, names.Replace(f.From)),
			To:   formatValue(path, names.Replace(f.To)),
		})
	}

	slices.SortStableFunc(out, func(a, b wire.Field) int { return strings.Compare(a.Path, b.Path) })
	return out
}

// isNoise reports whether a field only repeats another one, or is set on everything that a stack creates.
func isNoise(f shoalapi.DryRunField) bool {
	switch shortenPath(f.Path) {
	case "Labels." + LabelImage:
		return true
	case "Name", "Labels." + cluster.LabelStack, "ContainerLabels." + cluster.LabelStack, "ForceUpdate":
		return f.From == ""
	case "Privileges.NoNewPrivileges":
		return f.From == "" && f.To == "false"
	}
	return false
}

func shortenPath(path string) string {
	path = strings.TrimPrefix(path, "TaskTemplate.")
	if key, ok := strings.CutPrefix(path, "ContainerSpec.Labels."); ok {
		return "ContainerLabels." + key
	}
	return strings.TrimPrefix(path, "ContainerSpec.")
}

// LabelImage is the service label in which a deploy records the image as its file has it.
const LabelImage = "com.docker.stack.image"

func findName(id string, snaps []*store.Snapshot) string {
	for _, snap := range snaps {
		if n, ok := store.Get[*cluster.Network](snap, id); ok {
			return n.Spec.Name
		}
		if s, ok := store.Get[*cluster.Secret](snap, id); ok {
			return s.Spec.Name
		}
		if c, ok := store.Get[*cluster.Config](snap, id); ok {
			return c.Spec.Name
		}
	}
	return ""
}

var durationPath = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(
		`^(StopGrace|(Healthcheck|RestartPolicy|\w+Config)\.(Start)?)(Period|Interval|Timeout|Delay|Window|Monitor)$`)
})

// shortDigest is the length at which digests are cut, as in Docker's lists.
const shortDigest = len("sha256:") + 12

func formatValue(path, value string) string {
	if name, digest, ok := strings.Cut(value, "@"); ok && path == "Image" && len(digest) > shortDigest {
		return name + "@" + digest[:shortDigest] + "…"
	}

	n, err := strconv.ParseInt(value, 10, 64)
	isResource := strings.HasPrefix(path, "Resources.")
	switch {
	case err != nil:
	case isResource && strings.HasSuffix(path, "Bytes"):
		return units.BytesSize(float64(n))
	case isResource && strings.HasSuffix(path, "NanoCPUs"):
		return fmt.Sprint(float64(n)/1e9, " cores")
	case durationPath().MatchString(path):
		return time.Duration(n).String()
	}
	return value
}
