package ledger

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	"shoal.dev/shoal/internal/engine"
)

// containerFilters holds the supported filters of GET /containers/json. A container must match every key. It matches
// a key if it matches any of its values or, for labels and annotations, all of them.
var containerFilters = map[string]func(l *Ledger, c *Container, value string) (bool, error){
	"id":   func(_ *Ledger, c *Container, v string) (bool, error) { return strings.HasPrefix(c.ID, v), nil },
	"name": func(_ *Ledger, c *Container, v string) (bool, error) { return matchName(c.Name, v) },
	"label": func(_ *Ledger, c *Container, v string) (bool, error) {
		return MatchLabel(c.Config.Labels, v), nil
	},
	"annotation": func(_ *Ledger, c *Container, v string) (bool, error) {
		return MatchLabel(c.HostConfig.Annotations, v), nil
	},
	"is-task": func(_ *Ledger, c *Container, v string) (bool, error) {
		want, err := strconv.ParseBool(v)
		if err != nil {
			return false, Errorf(errdefs.ErrInvalidArgument, "invalid filter 'is-task=[%s]'", v)
		}
		_, isTask := c.Config.Labels[labelTask]
		return isTask == want, nil
	},
	"status": func(_ *Ledger, c *Container, v string) (bool, error) {
		if err := container.ValidateContainerState(container.ContainerState(v)); err != nil {
			return false, Errorf(errdefs.ErrInvalidArgument, "invalid filter 'status=%s': %s", v, err)
		}
		return c.State.Status == container.ContainerState(v), nil
	},
	"exited": func(_ *Ledger, c *Container, v string) (bool, error) {
		code, err := strconv.Atoi(v)
		if err != nil {
			return false, Errorf(errdefs.ErrInvalidArgument, "invalid filter 'exited=%s'", v)
		}
		return c.State.Status == container.StateExited && c.State.ExitCode == code, nil
	},
	"health": func(_ *Ledger, c *Container, v string) (bool, error) {
		if err := container.ValidateHealthStatus(container.HealthStatus(v)); err != nil {
			return false, Errorf(errdefs.ErrInvalidArgument, "invalid filter 'health=%s': %s", v, err)
		}
		return c.Health() == container.HealthStatus(v), nil
	},
	"before": func(l *Ledger, c *Container, v string) (bool, error) {
		o, err := l.Find(v)
		return err == nil && c.Created.Before(o.Created), err
	},
	"since": func(l *Ledger, c *Container, v string) (bool, error) {
		o, err := l.Find(v)
		return err == nil && c.Created.After(o.Created), err
	},
	"expose": func(_ *Ledger, c *Container, v string) (bool, error) {
		return matchPort(v, slices.Collect(maps.Keys(c.Config.ExposedPorts)))
	},
	"publish": func(_ *Ledger, c *Container, v string) (bool, error) {
		return matchPort(v, slices.Collect(maps.Keys(c.HostConfig.PortBindings)))
	},
	"isolation": func(_ *Ledger, _ *Container, v string) (bool, error) { // Linux has only the default
		return container.Isolation(v).IsDefault(), nil
	},
	"network": func(_ *Ledger, c *Container, v string) (bool, error) {
		for name, e := range endpointSettings(c) { // v is a name, an ID or an ID prefix
			if name == v || v != "" && strings.HasPrefix(e.NetworkID, v) {
				return true, nil
			}
		}
		return false, nil
	},
	"volume": func(_ *Ledger, c *Container, v string) (bool, error) {
		return slices.ContainsFunc(c.Mounts, func(m container.MountPoint) bool {
			return m.Name == v || m.Source == v || m.Destination == v
		}), nil
	},
}

// List implements [engine.Containers.List]. imageIDs resolves a value of the "ancestor" filter to image IDs.
func (l *Ledger) List(o engine.ListOptions, imageIDs func(ref string) []string) ([]container.Summary, error) {
	for key := range o.Filters {
		if containerFilters[key] == nil && key != "ancestor" {
			return nil, Errorf(errdefs.ErrInvalidArgument, "invalid filter '%s'", key)
		}
	}

	all := o.All || o.Limit > 0 || len(o.Filters["status"])+len(o.Filters["before"])+len(o.Filters["since"]) > 0
	ancestors := map[string]bool{}
	for _, ref := range o.Filters["ancestor"] {
		for _, id := range imageIDs(ref) {
			ancestors[id] = true
		}
	}

	known := l.All()
	list := make([]*Container, 0, len(known))
	for _, c := range known {
		if !all && !c.Active() {
			continue
		}
		if len(o.Filters["ancestor"]) > 0 && !ancestors[c.ImageID] {
			continue
		}

		ok, err := l.matchFilters(c, o.Filters)
		if err != nil {
			return nil, err
		}
		if !ok {
			continue
		}

		list = append(list, c)
		if o.Limit > 0 && len(list) == o.Limit {
			break
		}
	}

	return l.summaries(list), nil
}

func (l *Ledger) matchFilters(c *Container, want map[string][]string) (bool, error) {
	for key, values := range want {
		if key == "ancestor" || len(values) == 0 {
			continue
		}

		matched := 0
		for _, v := range values {
			ok, err := containerFilters[key](l, c, v)
			if err != nil {
				return false, err
			}

			if ok {
				matched++
			}
		}

		if matched == 0 || (key == "label" || key == "annotation") && matched < len(values) {
			return false, nil
		}
	}

	return true, nil
}

// matchPort reports whether any of the ports is in the range v, given as PORT[-PORT][/PROTOCOL].
func matchPort(v string, have []network.Port) (bool, error) {
	want, err := network.ParsePortRange(v)
	if err != nil {
		return false, Errorf(errdefs.ErrInvalidArgument, "invalid filter: %s", err)
	}
	return slices.ContainsFunc(have, func(p network.Port) bool {
		return p.Proto() == want.Proto() && p.Num() >= want.Start() && p.Num() <= want.End()
	}), nil
}

// matchName reports whether name, with or without a leading slash, matches a regular expression, as in Docker.
func matchName(name, pattern string) (bool, error) {
	re, err := regexp.Compile(pattern)
	if err != nil {
		return false, Errorf(errdefs.ErrInvalidArgument, "invalid filter 'name=%s': %s", pattern, err)
	}
	return re.MatchString(name) || re.MatchString("/"+name), nil
}

// MatchLabel reports whether labels match a "key" or "key=value" filter.
func MatchLabel(labels map[string]string, want string) bool {
	key, value, exact := strings.Cut(want, "=")
	got, has := labels[key]
	return has && (!exact || got == value)
}

// NetworkName returns the name of the network that a network mode selects.
func NetworkName(m container.NetworkMode) string {
	if m == "" || m == "default" {
		return "bridge"
	}
	return string(m)
}
