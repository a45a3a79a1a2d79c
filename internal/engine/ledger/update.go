package ledger

import (
	"slices"
	"strings"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"

	"shoal.dev/shoal/internal/engine"
)

// CheckRunning returns a Conflict error unless c has a process.
func CheckRunning(c *Container) error {
	switch {
	case c.State.Status == container.StateRestarting:
		return Errorf(errdefs.ErrConflict, "Container %s is restarting, wait until the container is running", c.ID)
	case !c.Running():
		return Errorf(errdefs.ErrConflict, "container %s is not running", c.ID)
	}
	return nil
}

// MarkPaused returns a copy of c in the paused state, or an error if c cannot be paused.
func MarkPaused(c *Container) (*Container, error) {
	if c.State.Status == container.StatePaused {
		return nil, Errorf(errdefs.ErrConflict, "Container %s is already paused", c.ID)
	}
	if err := CheckRunning(c); err != nil {
		return nil, err
	}

	updated := *c
	updated.State.Status = container.StatePaused
	return &updated, nil
}

// MarkUnpaused returns a copy of c in the running state, or an error if c is not paused.
func MarkUnpaused(c *Container) (*Container, error) {
	if c.State.Status != container.StatePaused {
		return nil, Errorf(errdefs.ErrConflict, "Container %s is not paused", c.ID)
	}

	updated := *c
	updated.State.Status = container.StateRunning
	return &updated, nil
}

// Rename changes the name of c, whose lock the caller must hold. It reserves the new name and calls save to persist
// the change. If save fails, nothing changes.
func (l *Ledger) Rename(c *Container, newName string, save func(*Container) error) error {
	newName = strings.TrimPrefix(newName, "/")
	switch newName {
	case "":
		return Errorf(errdefs.ErrInvalidArgument, "Neither old nor new names may be empty")
	case c.Name:
		return Errorf(errdefs.ErrInvalidArgument, "Renaming a container with the same name as its current name")
	}

	newName, err := l.Reserve(newName, c.ID)
	if err != nil {
		class := error(errdefs.ErrConflict)
		if errdefs.IsInvalidArgument(err) {
			class = errdefs.ErrInvalidArgument
		}

		return Errorf(class, "Error when allocating new name: %s", err)
	}

	updated := *c
	updated.Name = newName

	unusedName := newName
	err = save(&updated)
	if err == nil {
		unusedName = c.Name
		l.Put(&updated, Action{Name: "rename", Attributes: map[string]string{"oldName": "/" + c.Name}})
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if l.names[unusedName] == c.ID {
		delete(l.names, unusedName)
	}

	return err
}

// ApplyUpdate returns a copy of c with the limits and restart policy in u applied. The engine must validate the
// resulting limits.
func ApplyUpdate(c *Container, u container.UpdateConfig) (*Container, error) {
	refuse := func(class error, format string, args ...any) error {
		return Errorf(class, "Cannot update container %s: %s", c.ID, Errorf(class, format, args...))
	}

	if err := container.ValidateRestartPolicy(u.RestartPolicy); err != nil {
		return nil, Errorf(errdefs.ErrInvalidArgument, "%s", err)
	}

	if err := checkNoNullLimits(&u.Resources); err != nil {
		return nil, err
	}

	h := *c.HostConfig
	if u.RestartPolicy.Name != "" {
		if h.AutoRemove && !u.RestartPolicy.IsNone() {
			return nil, refuse(errdefs.ErrConflict,
				"Restart policy cannot be updated because AutoRemove is enabled for the container")
		}

		h.RestartPolicy = u.RestartPolicy
	}

	switch {
	case u.NanoCPUs != 0 && h.CPUPeriod > 0:
		return nil, refuse(errdefs.ErrConflict, "Nano CPUs cannot be updated as CPU Period has already been set")
	case u.NanoCPUs != 0 && h.CPUQuota > 0:
		return nil, refuse(errdefs.ErrConflict, "Nano CPUs cannot be updated as CPU Quota has already been set")
	case u.CPUPeriod != 0 && h.NanoCPUs > 0:
		return nil, refuse(errdefs.ErrConflict, "CPU Period cannot be updated as NanoCPUs has already been set")
	case u.CPUQuota != 0 && h.NanoCPUs > 0:
		return nil, refuse(errdefs.ErrConflict, "CPU Quota cannot be updated as NanoCPUs has already been set")
	case u.Memory != 0 && u.MemorySwap == 0 && h.MemorySwap > 0 && u.Memory > h.MemorySwap:
		return nil, refuse(errdefs.ErrConflict,
			"Memory limit should be smaller than already set memoryswap limit, update the memoryswap at the same time")
	}

	setIfNonZero(&h.CPUShares, u.CPUShares)
	setIfNonZero(&h.NanoCPUs, u.NanoCPUs)
	setIfNonZero(&h.CPUPeriod, u.CPUPeriod)
	setIfNonZero(&h.CPUQuota, u.CPUQuota)
	setIfNonZero(&h.CPURealtimePeriod, u.CPURealtimePeriod)
	setIfNonZero(&h.CPURealtimeRuntime, u.CPURealtimeRuntime)
	setIfNonZero(&h.CpusetCpus, u.CpusetCpus)
	setIfNonZero(&h.CpusetMems, u.CpusetMems)
	setIfNonZero(&h.Memory, u.Memory)
	setIfNonZero(&h.MemorySwap, u.MemorySwap)
	setIfNonZero(&h.MemoryReservation, u.MemoryReservation)
	setIfNonZero(&h.BlkioWeight, u.BlkioWeight)
	setIfNonZero(&h.PidsLimit, u.PidsLimit)
	if u.PidsLimit != nil && *u.PidsLimit < 0 {
		h.PidsLimit = new(int64(0)) // how Docker shows "no limit"
	}

	for _, limit := range []struct {
		name    string
		changed bool
	}{
		{"BlkioWeightDevice", replaceLimits(&h.BlkioWeightDevice, u.BlkioWeightDevice)},
		{"BlkioDeviceReadBps", replaceLimits(&h.BlkioDeviceReadBps, u.BlkioDeviceReadBps)},
		{"BlkioDeviceWriteBps", replaceLimits(&h.BlkioDeviceWriteBps, u.BlkioDeviceWriteBps)},
		{"BlkioDeviceReadIOps", replaceLimits(&h.BlkioDeviceReadIOps, u.BlkioDeviceReadIOps)},
		{"BlkioDeviceWriteIOps", replaceLimits(&h.BlkioDeviceWriteIOps, u.BlkioDeviceWriteIOps)},
	} {
		if limit.changed && c.Running() { // `runc update` would ignore it
			return nil, refuse(errdefs.ErrConflict,
				"%s cannot be updated while the container is running: stop it first", limit.name)
		}
	}

	updated := *c
	updated.HostConfig = &h
	return &updated, nil
}

// replaceLimits sets a list of per-device limits, unless limits is nil, and reports whether that changed it.
func replaceLimits[T comparable](field *[]*T, limits []*T) bool {
	if limits == nil || slices.EqualFunc(*field, limits, func(a, b *T) bool { return a != nil && *a == *b }) {
		return false
	}

	*field = limits
	return true
}

func setIfNonZero[T comparable](field *T, v T) {
	var zero T
	if v != zero {
		*field = v
	}
}

// PrunableContainers returns the stopped containers that match the prune filters. It leaves out the containers of
// swarm tasks that are waiting to start.
func (l *Ledger) PrunableContainers(filters map[string][]string, now time.Time) ([]*Container, error) {
	until := now
	for key, values := range filters {
		switch key {
		case "label", "label!":
		case "until":
			if len(values) != 1 {
				return nil, Errorf(errdefs.ErrInvalidArgument, "more than one until filter specified")
			}

			t, err := parseUntil(values[0], now)
			if err != nil {
				return nil, err
			}

			until = t
		default:
			return nil, Errorf(errdefs.ErrInvalidArgument, "invalid filter '%s'", key)
		}
	}

	var list []*Container
next:
	for _, c := range l.All() {
		awaitsStart := c.Config.Labels[labelTask] != "" && c.State.Status == container.StateCreated
		if c.Active() || awaitsStart || c.Created.After(until) {
			continue
		}

		for _, v := range filters["label"] {
			if !MatchLabel(c.Config.Labels, v) {
				continue next
			}
		}

		for _, v := range filters["label!"] {
			if MatchLabel(c.Config.Labels, v) {
				continue next
			}
		}

		list = append(list, c)
	}
	return list, nil
}

// ReportPrune emits the event for a completed container prune.
func (l *Ledger) ReportPrune(reclaimed string) {
	l.Announce(engine.Event{Type: "container", Action: "prune", Attributes: map[string]string{"reclaimed": reclaimed}})
}
