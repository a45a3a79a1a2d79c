//go:build !linux

package runnable

import (
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/swarm"
)

// The engine builds only for Linux. A client on another system leaves its checks to the manager.

func checkContainerOptions(*swarm.ContainerSpec) error { return nil }

func checkLogDriver(*swarm.Driver) error { return nil }

func checkMount(mount.Mount) error { return nil }
