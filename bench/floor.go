package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	"github.com/opencontainers/runtime-spec/specs-go"
)

// The floor is crun alone. Its bundles are copies of one that Shoal has written, so they have the same mounts, limits
// and compiled seccomp filter. They share a mounted root file system, and their network namespaces exist already.
// Nothing keeps a log or a record of these containers.

// bareReplicas are containers that crun runs from the bundles of prepareBareReplicas.
type bareReplicas struct {
	tb    *testbed
	count int
}

func (b bareReplicas) start(ctx context.Context) error {
	return b.runForEach(ctx, `crun run --detach --bundle $name $name </dev/null >/dev/null 2>&1`)
}

func (b bareReplicas) remove(ctx context.Context) error {
	return b.runForEach(ctx, `crun delete --force $name`)
}

func (b bareReplicas) runForEach(ctx context.Context, command string) error {
	return b.tb.spreadReplicas(b.count, func(n int, names []string) error {
		return b.tb.runForBundles(ctx, n, command, names)
	})
}

// prepareBareReplicas returns a function that writes count bundles, if the side is the floor.
func prepareBareReplicas(count int, kind containerKind) func(context.Context, *testbed, *Report) error {
	return func(ctx context.Context, tb *testbed, _ *Report) error {
		if tb.side.Kind != BareRuntime {
			return nil
		}

		return tb.spreadReplicas(count, func(n int, names []string) error {
			return tb.prepareBundles(ctx, n, &container.Config{Image: helloImage}, kind, names)
		})
	}
}

// prepareBareProbe returns a function that starts the container to be probed, if the side is the floor.
func prepareBareProbe(kind containerKind) func(context.Context, *testbed, *Report) error {
	return func(ctx context.Context, tb *testbed, _ *Report) error {
		if tb.side.Kind != BareRuntime {
			return nil
		}

		err := tb.spreadReplicas(1, func(n int, names []string) error {
			return tb.prepareBundles(ctx, n, &container.Config{Image: shellImage, Cmd: idleCommand}, kind, names)
		})
		if err != nil {
			return err
		}

		return bareReplicas{tb, 1}.start(ctx)
	}
}

// measureBareProbes returns the cost of running the probe's command probesPerSample times.
func (tb *testbed) measureBareProbes(ctx context.Context) (cost, error) {
	return tb.measureCost(func() error {
		return tb.spreadReplicas(1, func(n int, names []string) error {
			command := "crun exec $name /bin/sh -c '" + probeCommand + "'"
			return tb.runForBundles(ctx, n, command, slices.Repeat(names, probesPerSample))
		})
	})
}

func (tb *testbed) bundlesDir(n int) string { return filepath.Join(tb.host(n).Run, "floor") }

// runForBundles runs a shell command on host n for each of the names, which it finds in $name.
func (tb *testbed) runForBundles(ctx context.Context, n int, command string, names []string) error {
	script := `cd "$1"; program=$2; shift 2
		crun() { "$program" --systemd-cgroup "$@"; }
		for name; do ` + command + `; done`

	args := []string{"sh", "-ec", script, "floor", tb.bundlesDir(n), filepath.Join(tb.lab.Root, "bin", "shoal-crun")}
	return tb.host(n).RunInSystemd(ctx, append(args, names...)...)
}

// prepareBundles has Shoal start a container on host n, and copies its bundle for each of the names.
func (tb *testbed) prepareBundles(
	ctx context.Context,
	n int,
	config *container.Config,
	kind containerKind,
	names []string,
) error {
	model, err := tb.clients[n-1].ContainerCreate(ctx, client.ContainerCreateOptions{
		Config:     config,
		HostConfig: &container.HostConfig{Mounts: kind.mounts},
	})
	if err != nil {
		return err
	}
	if _, err := tb.clients[n-1].ContainerStart(ctx, model.ID, client.ContainerStartOptions{}); err != nil {
		return err
	}

	pattern := filepath.Join(tb.host(n).Run, "*", "containerd", "io.containerd.runtime.v2.task", "*", model.ID)
	found, _ := filepath.Glob(pattern) // a bad pattern finds nothing
	if len(found) != 1 {
		return fmt.Errorf("%d bundles match %s", len(found), pattern)
	}

	for _, name := range names {
		if err := copyBundle(found[0], filepath.Join(tb.bundlesDir(n), name)); err != nil {
			return err
		}
	}

	return tb.runForBundles(ctx, n, `touch $name/netns; unshare --net=$name/netns true`, names)
}

// copyBundle writes a bundle that differs from the model in its cgroup and its network namespace.
func copyBundle(model, dir string) error {
	data, err := os.ReadFile(filepath.Join(model, "config.json"))
	if err != nil {
		return err
	}

	var spec specs.Spec
	if err := json.Unmarshal(data, &spec); err != nil {
		return err
	}

	spec.Root.Path = filepath.Join(model, "rootfs")
	spec.Linux.CgroupsPath = "system.slice:floor:" + filepath.Base(dir)
	for i, namespace := range spec.Linux.Namespaces {
		if namespace.Type == specs.NetworkNamespace {
			spec.Linux.Namespaces[i].Path = filepath.Join(dir, "netns")
		}
	}

	data, err = json.Marshal(spec)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, "config.json"), data, 0o600)
}
