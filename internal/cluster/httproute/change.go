package httproute

import (
	"errors"
	"maps"
	"net/netip"
	"reflect"
	"slices"
)

// Change turns one [Config] into another. Its size is that of their difference.
type Change struct {
	// Routes describes all routes in their order. It is empty if they are unchanged.
	Routes       []RouteRun                       `json:",omitempty"`
	Backends     *MapChange[string, []netip.Addr] `json:",omitempty"`
	ExposedPorts *MapChange[netip.Addr, uint16]   `json:",omitempty"`
	Services     *MapChange[string, Service]      `json:",omitempty"`
	Tasks        *MapChange[netip.Addr, Task]     `json:",omitempty"`
	Certificates *MapChange[string, KeyPair]      `json:",omitempty"`
	Challenges   *MapChange[string, Challenge]    `json:",omitempty"`
	Maintenance  *MapChange[string, Maintenance]  `json:",omitempty"`
	Visitors     *MapChange[string, Visitor]      `json:",omitempty"`
	// Rest holds all other fields, if one of them has changed. They must not grow with the number of routes.
	Rest *Config `json:",omitempty"`
}

// RouteRun stands for Count of the old routes from the index From on, followed by those in New.
type RouteRun struct {
	From  int     `json:",omitempty"`
	Count int     `json:",omitempty"`
	New   []Route `json:",omitempty"`
}

// MapChange holds the entries of a map that are new or differ, and the keys that are gone.
type MapChange[K comparable, V any] struct {
	Set  map[K]V `json:",omitempty"`
	Gone []K     `json:",omitempty"`
}

// Diff returns the change from old to next, or nil if they are equal.
func Diff(old, next *Config) *Change {
	ch := &Change{
		Routes:       diffRoutes(old, next),
		Backends:     diffMaps(old.Backends, next.Backends, slices.Equal),
		ExposedPorts: diffMaps(old.ExposedPorts, next.ExposedPorts, equal),
		Services:     diffMaps(old.Services, next.Services, equal),
		Tasks:        diffMaps(old.Tasks, next.Tasks, equal),
		Certificates: diffMaps(old.Certificates, next.Certificates, equal),
		Challenges:   diffMaps(old.Challenges, next.Challenges, equal),
		Maintenance:  diffMaps(old.Maintenance, next.Maintenance, deepEqual),
		Visitors:     diffMaps(old.Visitors, next.Visitors, deepEqual),
	}
	if rest := next.rest(); !reflect.DeepEqual(rest, old.rest()) {
		ch.Rest = rest
	}

	if reflect.ValueOf(*ch).IsZero() {
		return nil
	}
	return ch
}

// Apply returns the result of ch, which may be nil, on old. It shares with old all that is unchanged.
func (ch *Change) Apply(old *Config) (*Config, error) {
	if old == nil {
		return nil, errors.New("received a change of the edge's configuration without one to apply it to")
	}
	if ch == nil {
		return old, nil
	}

	routes, err := applyRuns(ch.Routes, old.Routes)
	if err != nil {
		return nil, err
	}

	c := *old
	if ch.Rest != nil {
		c = *ch.Rest
	}

	c.Routes = routes
	c.Backends = ch.Backends.apply(old.Backends)
	c.ExposedPorts = ch.ExposedPorts.apply(old.ExposedPorts)
	c.Services = ch.Services.apply(old.Services)
	c.Tasks = ch.Tasks.apply(old.Tasks)
	c.Certificates = ch.Certificates.apply(old.Certificates)
	c.Challenges = ch.Challenges.apply(old.Challenges)
	c.Maintenance = ch.Maintenance.apply(old.Maintenance)
	c.Visitors = ch.Visitors.apply(old.Visitors)
	return &c, nil
}

// rest returns c without the fields that a [Change] has its own for.
func (c *Config) rest() *Config {
	rest := *c
	rest.Routes = nil
	rest.Backends, rest.ExposedPorts, rest.Services, rest.Tasks = nil, nil, nil, nil
	rest.Certificates, rest.Challenges, rest.Maintenance, rest.Visitors = nil, nil, nil, nil
	return &rest
}

// SharesRoutes reports whether c and other have the very same routes, as after a [Change] without any.
func (c *Config) SharesRoutes(other *Config) bool {
	return len(c.Routes) == len(other.Routes) && (len(c.Routes) == 0 || &c.Routes[0] == &other.Routes[0])
}

func diffRoutes(old, next *Config) []RouteRun {
	if next.SharesRoutes(old) {
		return nil
	}

	indexes := make(map[string]int, len(old.Routes))
	for i, r := range old.Routes {
		indexes[r.Name] = i
	}

	runs := []RouteRun{{}}
	for n := range next.Routes {
		last := &runs[len(runs)-1]
		switch i, ok := indexes[next.Routes[n].Name]; {
		case !ok || !reflect.DeepEqual(&next.Routes[n], &old.Routes[i]):
			last.New = append(last.New, next.Routes[n])
		case last.New == nil && i == last.From+last.Count:
			last.Count++
		default:
			runs = append(runs, RouteRun{From: i, Count: 1})
		}
	}

	if len(runs) == 1 && runs[0].Count == len(old.Routes) && runs[0].New == nil {
		return nil
	}
	return runs
}

func applyRuns(runs []RouteRun, old []Route) ([]Route, error) {
	if len(runs) == 0 {
		return old, nil
	}

	var routes []Route
	unused := len(old)
	for _, run := range runs {
		if run.From < 0 || run.Count < 0 || run.Count > unused || run.From > len(old)-run.Count {
			return nil, errors.New("a change of the edge's configuration refers to routes that do not exist")
		}

		unused -= run.Count
		routes = append(routes, old[run.From:run.From+run.Count]...)
		routes = append(routes, run.New...)
	}

	return routes, nil
}

func equal[V comparable](a, b V) bool { return a == b }

func deepEqual[V any](a, b V) bool { return reflect.DeepEqual(a, b) }

func diffMaps[K comparable, V any](old, next map[K]V, same func(a, b V) bool) *MapChange[K, V] {
	if reflect.ValueOf(old).UnsafePointer() == reflect.ValueOf(next).UnsafePointer() {
		return nil
	}

	ch := &MapChange[K, V]{Set: map[K]V{}}
	for key, value := range next {
		if before, ok := old[key]; !ok || !same(before, value) {
			ch.Set[key] = value
		}
	}
	for key := range old {
		if _, ok := next[key]; !ok {
			ch.Gone = append(ch.Gone, key)
		}
	}

	if len(ch.Set)+len(ch.Gone) == 0 {
		return nil
	}
	return ch
}

func (ch *MapChange[K, V]) apply(old map[K]V) map[K]V {
	if ch == nil {
		return old
	}

	next := maps.Clone(old)
	if next == nil {
		next = map[K]V{}
	}

	for _, key := range ch.Gone {
		delete(next, key)
	}
	maps.Copy(next, ch.Set)
	return next
}
