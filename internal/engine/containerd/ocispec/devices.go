package ocispec

import (
	"errors"
	"io/fs"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/opencontainers/runtime-spec/specs-go"

	"shoal.dev/shoal/internal/engine/ledger"
)

var (
	deviceRule   = regexp.MustCompile(`^([acb]) ([0-9]+|\*):([0-9]+|\*) ([rwm]{1,3})$`)
	deviceAccess = regexp.MustCompile(`^[rwm]{1,3}$`)
)

// checkDeviceModes rejects malformed --device permissions. Whether the devices exist is checked at start.
func checkDeviceModes(h *container.HostConfig) error {
	for _, d := range h.Devices {
		if d.CgroupPermissions != "" && !deviceAccess.MatchString(d.CgroupPermissions) {
			return ledger.Errorf(errdefs.ErrInvalidArgument, "invalid device mode: %s", d.CgroupPermissions)
		}
	}
	return nil
}

// parseDeviceRules parses --device-cgroup-rule values such as "c 1:3 rwm".
func parseDeviceRules(rules []string) ([]specs.LinuxDeviceCgroup, error) {
	var out []specs.LinuxDeviceCgroup
	for _, r := range rules {
		m := deviceRule.FindStringSubmatch(r)
		if m == nil {
			return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "invalid device cgroup rule format: '%s'", r)
		}

		var numbers [2]int64
		for i, what := range []string{"major", "minor"} {
			numbers[i] = -1 // any
			if m[2+i] == "*" {
				continue
			}

			var err error
			numbers[i], err = strconv.ParseInt(m[2+i], 10, 64)
			if err != nil {
				return nil, ledger.Errorf(errdefs.ErrInvalidArgument,
					"invalid %s value in device cgroup rule format: '%s'", what, r)
			}
		}

		out = append(out, specs.LinuxDeviceCgroup{
			Allow:  true,
			Type:   m[1],
			Major:  &numbers[0],
			Minor:  &numbers[1],
			Access: m[4],
		})
	}

	return out, nil
}

// addDevices adds the requested devices and their cgroup rules to s. A privileged container already has all host
// devices under their own paths and needs no rules.
func addDevices(h *container.HostConfig, rules []specs.LinuxDeviceCgroup, s *specs.Spec) error {
	for _, d := range h.Devices {
		containerPath, access := d.PathInContainer, d.CgroupPermissions
		if containerPath == "" {
			containerPath = d.PathOnHost
		}

		if access == "" {
			access = "rwm"
		}

		if h.Privileged && containerPath == d.PathOnHost {
			continue
		}

		found, err := findDevices(d.PathOnHost, containerPath)
		if err != nil {
			return ledger.Errorf(errdefs.ErrInvalidArgument,
				"error gathering device information while adding custom device %q: %s", d.PathOnHost, err)
		}

		for _, f := range found {
			s.Linux.Devices = append(s.Linux.Devices, f)
			if !h.Privileged {
				s.Linux.Resources.Devices = append(s.Linux.Resources.Devices,
					specs.LinuxDeviceCgroup{
						Allow:  true,
						Type:   f.Type,
						Major:  &f.Major,
						Minor:  &f.Minor,
						Access: access,
					})
			}
		}
	}

	if h.Privileged {
		return nil
	}

	s.Linux.Resources.Devices = append(s.Linux.Resources.Devices, rules...)
	return nil
}

// findDevices returns the device at hostPath or, for a directory, all devices below it. Only symlinks in hostPath
// itself are followed.
func findDevices(hostPath, containerPath string) ([]specs.LinuxDevice, error) {
	resolved, err := filepath.EvalSymlinks(hostPath)
	if err != nil {
		resolved = hostPath // DeviceFromPath reports the error
	}

	device, err := oci.DeviceFromPath(resolved)
	if err == nil {
		device.Path = containerPath
		return []specs.LinuxDevice{*device}, nil
	}

	if !errors.Is(err, oci.ErrNotADevice) {
		return nil, err
	}

	var list []specs.LinuxDevice
	_ = filepath.WalkDir(resolved, func(p string, _ fs.DirEntry, werr error) error {
		if werr != nil {
			return nil // removed meanwhile
		}

		if d, derr := oci.DeviceFromPath(p); derr == nil && d.Type != "p" { // runc refuses a FIFO
			d.Path = path.Join(containerPath, strings.TrimPrefix(p, resolved))
			list = append(list, *d)
		}

		return nil
	})
	if len(list) == 0 {
		return nil, err
	}

	return list, nil
}
