package crun

import (
	"context"
	"fmt"

	"github.com/containerd/cgroups/v3/cgroup2"
	systemd "github.com/coreos/go-systemd/v22/dbus"
	"github.com/godbus/dbus/v5"
)

// SetUnitShares gives a container's systemd unit new CPU shares. crun 1.8 sets them on a cgroup below the unit, where
// they weigh against nothing. Zero changes nothing.
func SetUnitShares(ctx context.Context, unit string, shares uint64) error {
	if shares == 0 {
		return nil
	}

	conn, err := systemd.NewSystemdConnectionContext(ctx)
	if err != nil {
		return fmt.Errorf("connect to systemd: %w", err)
	}
	defer conn.Close()

	weight := dbus.MakeVariant(cgroup2.ConvertCPUSharesToCgroupV2Value(shares))
	return conn.SetUnitPropertiesContext(ctx, unit, true, systemd.Property{Name: "CPUWeight", Value: weight})
}
