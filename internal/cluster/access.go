package cluster

import (
	"path"
	"reflect"
	"regexp"
	"strconv"
	"strings"

	"github.com/moby/moby/api/types/container"
)

// Service labels that request host access that Docker denies to services, and the swarm label that permits them.
// See docs/internals/design/authorization.md.
const (
	LabelPrivileged      = "shoal.privileged"       // a boolean
	LabelDevices         = "shoal.devices"          // HOST[:CONTAINER[:PERMISSIONS]], separated by commas
	LabelDeviceRules     = "shoal.device-rules"     // rules such as "c 188:* rwm", separated by commas
	LabelAllowPrivileged = "shoal.allow-privileged" // a boolean, set on the swarm
)

// Access holds the host access that a service's containers get beyond what Docker grants to services.
type Access struct {
	Privileged  bool                      `json:",omitempty"`
	Devices     []container.DeviceMapping `json:",omitempty"`
	DeviceRules []string                  `json:",omitempty"`
}

var (
	devicePermissions = regexp.MustCompile(`^[rwm]{1,3}$`)
	deviceRule        = regexp.MustCompile(`^[acb] (\d+|\*):(\d+|\*) [rwm]{1,3}$`)
)

// ParseAccess parses the access labels of a service. It returns nil if they request nothing. Errors are
// InvalidArgument.
func ParseAccess(labels map[string]string) (*Access, error) {
	a := Access{}
	if v, ok := labels[LabelPrivileged]; ok {
		on, err := strconv.ParseBool(v)
		if err != nil {
			return nil, invalidArgument("invalid label %s=%s: it must be true or false", LabelPrivileged, v)
		}

		a.Privileged = on
	}

	if v := labels[LabelDevices]; v != "" {
		seen := map[string]bool{}
		for _, term := range strings.Split(v, ",") {
			d, err := parseDevice(term)
			if err != nil {
				return nil, err
			}
			if seen[d.PathInContainer] {
				return nil, invalidArgument("invalid label %s: duplicate device path in the container: %s",
					LabelDevices, d.PathInContainer)
			}

			seen[d.PathInContainer] = true
			a.Devices = append(a.Devices, d)
		}
	}

	if v := labels[LabelDeviceRules]; v != "" {
		a.DeviceRules = strings.Split(v, ",")
	}
	for _, rule := range a.DeviceRules {
		if !deviceRule.MatchString(rule) {
			return nil, invalidArgument("invalid device cgroup rule format: '%s': write it like 'c 188:* rwm'", rule)
		}
	}

	if reflect.ValueOf(a).IsZero() {
		return nil, nil
	}

	return &a, nil
}

// parseDevice parses a device in the syntax of `run --device`.
func parseDevice(term string) (container.DeviceMapping, error) {
	parts := strings.Split(strings.TrimSpace(term), ":")
	d := container.DeviceMapping{PathOnHost: parts[0], PathInContainer: parts[0], CgroupPermissions: "rwm"}
	switch {
	case len(parts) == 2 && devicePermissions.MatchString(parts[1]):
		d.CgroupPermissions = parts[1]
	case len(parts) == 3 && !devicePermissions.MatchString(parts[2]):
		return d, invalidArgument("invalid device mode: %s", parts[2])
	case len(parts) == 3:
		d.PathInContainer = parts[1]
		d.CgroupPermissions = parts[2]
	case len(parts) == 2:
		d.PathInContainer = parts[1]
	case len(parts) > 3:
		return d, invalidArgument("invalid device specification: %s", term)
	}

	for _, p := range []string{d.PathOnHost, d.PathInContainer} {
		if !path.IsAbs(p) {
			return d, invalidArgument("invalid device specification: %q is not an absolute path", p)
		}
	}

	return d, nil
}

// AccessOf returns the access that the service requests. Invalid labels, which package control rejects, yield nil.
func AccessOf(s *Service) *Access {
	a, err := ParseAccess(s.Spec.Labels)
	if err != nil {
		return nil
	}
	return a
}

// AllowsAccess reports whether the swarm lets services request [Access]. The default is false.
func AllowsAccess(s *Swarm) bool {
	if s == nil {
		return false
	}
	on, err := strconv.ParseBool(s.Spec.Labels[LabelAllowPrivileged])
	return err == nil && on
}
