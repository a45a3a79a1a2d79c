package compose

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

// gpuKinds holds the prefix of the CDI names of each driver's GPUs. Without one they are NVIDIA's.
var gpuKinds = map[string]string{"": "", "nvidia": "", "cdi": "", "amd": "amd.com/gpu="}

// convertGPUs turns gpus, reserved devices and the GPUs among devices into the container label shoal.gpus.
func (a *adapter) convertGPUs(name string) {
	var ids []string
	add := func(request any, isGPU bool, path ...string) {
		more, err := a.parseGPURequest(request, isGPU)
		if err != nil {
			a.refuse(fmt.Sprintf("services.%s: %v", strings.Join(path[:len(path)-1], "."), err), path...)
			return
		}

		ids = append(ids, more...)
	}

	for s := range a.definitions(name) {
		reservations := mappingAt(s, "deploy", "resources", "reservations")
		for i, request := range asList(reservations["devices"]) {
			add(request, false, name, "deploy", "resources", "reservations", "devices", strconv.Itoa(i))
		}
		delete(reservations, "devices")

		for i, request := range asList(s["gpus"]) {
			if count, short := request.(string); short {
				request = map[string]any{"count": count}
			}

			add(request, true, name, "gpus", strconv.Itoa(i))
		}
		delete(s, "gpus")

		if devices, ok := s["devices"].([]any); ok {
			s["devices"] = slices.DeleteFunc(devices, func(d any) bool {
				isGPU := cluster.IsGPU(a.text(d))
				if isGPU {
					ids = append(ids, a.text(d))
				}

				return isGPU
			})
		}
	}

	if len(ids) > 0 {
		a.setContainerLabel(name, cluster.LabelGPUs, formatGPUs(ids))
	}
}

// parseGPURequest returns the indexes or names of the GPUs that an entry asks for. isGPU means that it needs no
// capabilities for that.
func (a *adapter) parseGPURequest(request any, isGPU bool) (ids []string, err error) {
	long := mappingOf(request)
	if request == nil {
		return nil, nil
	}
	if long == nil {
		return nil, errors.New("write each entry like {capabilities: [gpu], count: 1}")
	}

	for _, key := range slices.Sorted(maps.Keys(long)) {
		known := slices.Contains([]string{"capabilities", "count", "device_ids", "driver"}, key)
		if !known && !strings.HasPrefix(key, "x-") && long[key] != nil {
			return nil, fmt.Errorf("%s is refused: the keys are capabilities, count, device_ids and driver", key)
		}
	}

	driver := ""
	if long["driver"] != nil {
		driver = a.text(long["driver"])
	}

	kind, known := gpuKinds[driver]
	isGPU = isGPU || driver != "" || slices.Contains(asList(long["capabilities"]), any("gpu"))
	switch {
	case !known:
		return nil, fmt.Errorf("driver %s is not one of nvidia, amd and cdi", driver)
	case !isGPU:
		return nil, errors.New("only GPUs can be reserved: add `capabilities: [gpu]`, or list the device in `devices`")
	case long["count"] != nil && long["device_ids"] != nil:
		return nil, errors.New("count and device_ids exclude each other")
	}

	ids, err = a.listGPUs(long["count"], long["device_ids"])
	for i, id := range ids {
		if !strings.Contains(id, "=") {
			ids[i] = kind + id
		}
		if _, err := cluster.ParseGPUs("device=" + ids[i]); err != nil {
			return nil, fmt.Errorf("device %q is not an index, a UUID or VENDOR/gpu=NAME", id)
		}
	}

	return ids, err
}

// listGPUs returns the given IDs, or else the indexes of count GPUs. Neither stands for all.
func (a *adapter) listGPUs(count, deviceIDs any) (ids []string, err error) {
	if deviceIDs != nil {
		for _, id := range asList(deviceIDs) {
			ids = append(ids, strings.Split(a.text(id), ",")...)
		}
		return ids, nil
	}
	if count == nil || a.text(count) == "all" || a.text(count) == "-1" {
		return []string{"all"}, nil
	}

	n, err := strconv.ParseUint(a.text(count), 10, 6)
	if err != nil {
		return nil, fmt.Errorf("%q is not all, or a number of GPUs below 64", a.text(count))
	}

	for i := range int(n) {
		ids = append(ids, strconv.Itoa(i))
	}
	return ids, nil
}

// formatGPUs returns the shortest value of shoal.gpus for the GPUs.
func formatGPUs(ids []string) string {
	var unique []string
	counts := true
	for _, id := range ids {
		if !slices.Contains(unique, id) {
			counts = counts && id == strconv.Itoa(len(unique))
			unique = append(unique, id)
		}
	}

	switch {
	case counts:
		return strconv.Itoa(len(unique))
	case slices.Equal(unique, []string{"all"}):
		return "all"
	}
	return "device=" + strings.Join(unique, ",")
}
