package compose

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
)

func TestAVolumeThatBindsAFolderKeepsItsServiceOnTheNode(t *testing.T) {
	const (
		bound  = "volumes: ['pg:/d']"
		direct = "volumes: ['/srv/pg:/d']"
		pinned = bound + ", deploy: {placement: {constraints: [node.hostname == a]}}"
	)
	isAnchor := func(m mount.Mount) bool { return cluster.IsAnchor(m.Source) }
	load := func(a, b string, running *swarm.ServiceSpec) (*swarm.ServiceSpec, string) {
		t.Helper()
		o := Options{IsComposeMode: true}
		if running != nil {
			o.DeployedMounts = func(string) []mount.Mount { return running.TaskTemplate.ContainerSpec.Mounts }
		}
		o.Files = writeFiles(t, nil, fmt.Sprintf(`services: {a: {image: x, %s}, b: {image: x, %s}}
volumes:
  pg: {driver_opts: {type: none, o: bind, device: /srv/pg/}}
  nfs: {driver_opts: {type: nfs, o: addr=192.0.2.1, device: ":/pg"}}
`, a, b))

		var warnings strings.Builder
		s, err := Load("s", o, &warnings)
		if err != nil {
			t.Fatal(err)
		}
		i := slices.IndexFunc(s.Services, func(spec swarm.ServiceSpec) bool { return spec.Name == "s_a" })
		return &s.Services[i], warnings.String()
	}

	for name, c := range map[string]struct {
		// running is how service a was deployed, and isOld means that it has no anchor.
		a, b, running             string
		isOld, wantsAnchor, warns bool
	}{
		"new":              {a: bound, wantsAnchor: true},
		"deployed again":   {a: bound, running: bound, wantsAnchor: true},
		"a new mount":      {a: bound, running: "init: true", wantsAnchor: true},
		"a new reader":     {a: "volumes: ['/srv:/d:ro']", b: bound, wantsAnchor: true},
		"only read":        {a: "volumes: ['pg:/d:ro']"},
		"a share":          {a: "volumes: ['nfs:/d']"},
		"a cache":          {a: bound + ", deploy: {labels: {shoal.data: any}}"},
		"global":           {a: bound + ", deploy: {mode: global}"},
		"old":              {a: bound, running: bound, isOld: true, warns: true},
		"an old reader":    {a: "volumes: ['/srv:/d:ro']", b: bound, running: "volumes: ['/srv:/d:ro']", warns: true},
		"old, pinned":      {a: pinned, running: bound, isOld: true},
		"old, now as bind": {a: direct, running: bound, isOld: true, wantsAnchor: true},
	} {
		var running *swarm.ServiceSpec
		if c.running != "" {
			running, _ = load(c.running, "", nil)
		}
		if c.isOld {
			container := running.TaskTemplate.ContainerSpec
			container.Mounts = slices.DeleteFunc(container.Mounts, isAnchor)
		}

		spec, warnings := load(c.a, c.b, running)
		hasAnchor := slices.ContainsFunc(spec.TaskTemplate.ContainerSpec.Mounts, isAnchor)
		if hasAnchor != c.wantsAnchor || strings.Contains(warnings, "another node") != c.warns {
			t.Errorf("%s: got an anchor: %v, and the warnings %q, want %+v", name, hasAnchor, warnings, c)
		}
	}
}
