package ocispec

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/system"
	"github.com/opencontainers/runtime-spec/specs-go"
	"tags.cncf.io/container-device-interface/pkg/cdi"
	"tags.cncf.io/container-device-interface/pkg/parser"

	"shoal.dev/shoal/internal/engine/ledger"
)

// gpuKind is the CDI kind that --gpus selects. NVIDIA's toolkit registers its devices under it.
const gpuKind = "nvidia.com/gpu"

// maxGPUs limits the count of a device request, which is expanded into names.
const maxGPUs = 1024

func defaultCDISpecDirs() []string { return []string{"/etc/cdi", "/var/run/cdi"} }

// injectCDIDevices adds the devices requested with --device VENDOR/CLASS=NAME or --gpus. The vendor's Container
// Device Interface (CDI) spec on the host lists their device nodes, libraries and environment variables.
func (b *Builder) injectCDIDevices(h *container.HostConfig, s *specs.Spec) error {
	if len(h.DeviceRequests) == 0 {
		return nil
	}

	dirs := b.CDISpecDirs
	if dirs == nil {
		dirs = defaultCDISpecDirs()
	}

	cache, err := cdi.NewCache(cdi.WithSpecDirs(dirs...), cdi.WithAutoRefresh(false))
	if err != nil {
		return fmt.Errorf("CDI device injection failed: %w", err)
	}

	hasGPUs := slices.ContainsFunc(cache.ListDevices(), func(name string) bool {
		return strings.HasPrefix(name, gpuKind+"=")
	})

	var names []string
	for _, r := range h.DeviceRequests {
		more, err := deviceNames(r, hasGPUs)
		if err != nil {
			return err
		}

		names = append(names, more...)
	}

	if missing, err := cache.InjectDevices(s, names...); err != nil {
		for _, name := range missing { // a broken vendor spec may explain why a device is missing
			vendor, _, _ := strings.Cut(name, "/")
			for _, d := range cache.GetVendorSpecs(vendor) {
				err = errors.Join(append([]error{err}, cache.GetSpecErrors(d)...)...)
			}
		}

		return ledger.Errorf(errdefs.ErrInvalidArgument, "CDI device injection failed: %s", err)
	}

	return nil
}

// deviceNames returns the qualified CDI names of the devices that r requests.
func deviceNames(r container.DeviceRequest, hostHasGPUs bool) ([]string, error) {
	if r.Driver == "cdi" {
		return r.DeviceIDs, nil
	}

	wanted := slices.ContainsFunc(r.Capabilities, func(all []string) bool { return slices.Contains(all, "gpu") })
	switch {
	case !wanted || !hostHasGPUs || r.Driver != "" && r.Driver != "nvidia":
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument,
			"could not select device driver %q with capabilities: %v", r.Driver, r.Capabilities)
	case r.Count != 0 && len(r.DeviceIDs) > 0:
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument, "cannot set both Count and DeviceIDs on device request")
	case r.Count > maxGPUs:
		return nil, ledger.Errorf(errdefs.ErrInvalidArgument,
			"cannot request %d GPUs: request at most %d, or all", r.Count, maxGPUs)
	case r.Count < 0:
		return []string{gpuKind + "=all"}, nil
	}

	ids := r.DeviceIDs
	for i := range r.Count {
		ids = append(ids, strconv.Itoa(i))
	}

	var names []string
	for _, id := range ids {
		names = append(names, gpuKind+"="+id)
	}

	return names, nil
}

// checkDeviceRequests rejects malformed CDI names. Whether the devices exist is checked at start.
func checkDeviceRequests(h *container.HostConfig) error {
	for _, r := range h.DeviceRequests {
		for _, id := range r.DeviceIDs {
			if r.Driver == "cdi" && !parser.IsQualifiedName(id) {
				return ledger.Errorf(errdefs.ErrInvalidArgument,
					"invalid CDI device name %q: give it as VENDOR/CLASS=NAME", id)
			}
		}
	}
	return nil
}

// ListCDIDevices returns the devices that the specs in dirs describe. It skips broken specs.
func ListCDIDevices(dirs []string) []system.DeviceInfo {
	cache, err := cdi.NewCache(cdi.WithSpecDirs(dirs...), cdi.WithAutoRefresh(false))
	if err != nil {
		return nil
	}

	var devices []system.DeviceInfo
	for _, name := range cache.ListDevices() {
		devices = append(devices, system.DeviceInfo{Source: "cdi", ID: name})
	}

	return devices
}
