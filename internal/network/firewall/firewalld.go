package firewall

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/godbus/dbus/v5"
)

// firewalld may lock its table, so it is asked through D-Bus; see firewalld.dbus(5). Shoal's interfaces get a zone, and
// two policies that come after all others accept what is forwarded from and to it. The zone "trusted" would do that
// too, but would open all of the host's own ports to containers.
const (
	zoneName      = "shoal-managed"
	zoneInterface = "shoal+"
	lastPriority  = int32(32767)

	busName    = "org.fedoraproject.FirewallD1"
	busPath    = "/org/fedoraproject/FirewallD1"
	configPath = busPath + "/config"
	busTimeout = time.Minute
)

var (
	firewalldTable      = tableKey{"inet", "firewalld"}
	firewalldForward    = chainKey{firewalldTable, "filter_FORWARD"}
	firewalldPrerouting = chainKey{firewalldTable, "filter_PREROUTING"}
)

// hasZone reports whether firewalld has loaded our zone.
func (r *Ruleset) hasZone() bool {
	return r.chains[chainKey{firewalldTable, "filter_IN_" + zoneName}] != nil
}

// needsZone reports whether firewalld's defaults drop forwarded traffic. They do not if the admin has chosen a zone.
func (r *Ruleset) needsZone(traffic Traffic) bool {
	bare := r.withoutAccepts()
	forward := bare.chains[firewalldForward]
	return forward != nil && slices.ContainsFunc(traffic.packets(), func(p packet) bool {
		f := bare.trace(forward, p)
		return f.isDropped && !f.isDeliberate
	})
}

// listFirewalldRules returns the handles of firewalld's rules, which change with its settings.
func (r *Ruleset) listFirewalldRules() (handles []uint64) {
	for key, c := range r.chains {
		if key.tableKey != firewalldTable {
			continue
		}
		for _, ru := range c.rules {
			handles = append(handles, ru.handle)
		}
	}

	slices.Sort(handles)
	return append(handles, r.firewalldHandle)
}

// isFirewalldDenial reports whether a chain holds the denials of rich rules, of a policy or of StrictForwardPorts.
func isFirewalldDenial(name string) bool {
	suffix := name[strings.LastIndex(name, "_")+1:]
	return slices.Contains([]string{"pre", "deny", "post", "dnat"}, suffix) || strings.Contains(name, "_policy_")
}

// settings are those of a zone or a policy.
type settings map[string]any

// objectKind holds the words in which firewalld's methods for zones and for policies differ.
type objectKind struct{ iface, noun, plural, version string }

var (
	zoneKind   = objectKind{"zone", "Zone", "Zones", "2"}
	policyKind = objectKind{"policy", "Policy", "Policies", ""}
)

// object is a zone or a policy.
type object struct {
	objectKind
	name     string
	settings settings
}

// ownObjects are in the order of their creation.
var ownObjects = []object{
	{zoneKind, zoneName, settings{"description": ruleComment, "interfaces": []string{zoneInterface}}},
	newPolicy("shoal-managed-out", zoneName, "ANY"),
	newPolicy("shoal-managed-in", "ANY", zoneName),
}

func newPolicy(name, from, to string) object {
	return object{policyKind, name, settings{
		"description":   ruleComment,
		"ingress_zones": []string{from},
		"egress_zones":  []string{to},
		"priority":      lastPriority,
		"target":        "ACCEPT",
	}}
}

// firewalldBus is a connection to firewalld, which ends with the context that it was opened with.
type firewalldBus struct{ conn *dbus.Conn }

// setZone adds and updates our zone with its policies, or removes them.
func setZone(ctx context.Context, isWanted bool) error {
	ctx, cancel := context.WithTimeout(ctx, busTimeout)
	defer cancel()

	conn, err := dbus.ConnectSystemBus(dbus.WithContext(ctx))
	if err != nil {
		return err
	}
	defer conn.Close()

	bus := firewalldBus{conn}
	if !isWanted {
		return bus.removeObjects()
	}
	if err := bus.addObjects(); err != nil {
		return err
	}

	return bus.copyDefaultZone()
}

func (b firewalldBus) call(path dbus.ObjectPath, method string, args ...any) *dbus.Call {
	call := b.conn.Object(busName, path).Call(busName+"."+method, dbus.FlagNoAutoStart, args...)
	if call.Err != nil {
		call.Err = fmt.Errorf("%s: %w", method, call.Err)
	}
	return call
}

func (b firewalldBus) isStored(o object) (bool, error) {
	var names []string
	err := b.call(configPath, "config.get"+o.noun+"Names").Store(&names)
	return slices.Contains(names, o.name), err
}

func (b firewalldBus) listLoaded(kind objectKind) (names []string, err error) {
	err = b.call(busPath, kind.iface+".get"+kind.plural).Store(&names)
	return names, err
}

func (b firewalldBus) addObjects() error {
	areLoaded := true
	for _, o := range ownObjects {
		isStored, err := b.isStored(o)
		if err == nil && !isStored {
			err = b.call(configPath, "config.add"+o.noun+o.version, o.name, o.settings).Err
		}
		if err != nil {
			return err
		}

		loaded, err := b.listLoaded(o.objectKind)
		if err != nil {
			return err
		}

		areLoaded = areLoaded && slices.Contains(loaded, o.name)
	}

	if areLoaded {
		return nil
	}
	return b.reload()
}

// reload is the only way to load a new zone. It restores what was set in zones and policies without --permanent.
func (b firewalldBus) reload() error {
	// With a broken file, firewalld would fall back to its stock rules.
	if err := b.call(busPath, "checkPermanentConfig").Err; err != nil {
		return err
	}

	var before []object
	for _, kind := range []objectKind{zoneKind, policyKind} {
		names, err := b.listLoaded(kind)
		if err != nil {
			return err
		}

		for _, name := range names {
			s, err := b.readSettings(kind, name)
			if err != nil {
				return err
			}

			before = append(before, object{kind, name, s})
		}
	}

	if err := b.call(busPath, "reload").Err; err != nil {
		return err
	}

	var errs []error
	for _, o := range before {
		errs = append(errs, b.writeSettings(o))
	}
	return errors.Join(errs...)
}

// copyDefaultZone lets containers reach those ports of the host that they would reach without a zone of their own.
func (b firewalldBus) copyDefaultZone() error {
	var name string
	if err := b.call(busPath, "getDefaultZone").Store(&name); err != nil {
		return err
	}

	s, err := b.readSettings(zoneKind, name)
	if err != nil {
		return err
	}

	copied := []string{"services", "ports", "protocols", "source_ports", "rules_str"}
	maps.DeleteFunc(s, func(key string, _ any) bool { return !slices.Contains(copied, key) })
	s["interfaces"] = []string{zoneInterface}

	// These would translate the addresses of containers and their clients.
	if rich, ok := s["rules_str"].([]string); ok {
		s["rules_str"] = slices.DeleteFunc(rich, func(text string) bool {
			return strings.Contains(text, " masquerade") || strings.Contains(text, " forward-port ")
		})
	}

	return b.writeSettings(object{zoneKind, zoneName, s})
}

// readSettings returns those of an object's settings that can change without a reload, in
// types that are sent as they were received.
func (b firewalldBus) readSettings(kind objectKind, name string) (settings, error) {
	var received settings
	if err := b.call(busPath, kind.iface+".get"+kind.noun+"Settings"+kind.version, name).Store(&received); err != nil {
		return nil, err
	}

	s := settings{}
	for key, v := range received {
		var err error
		switch v.(type) {
		case []string, bool:
			s[key] = v
		case [][]any:
			s[key], err = convertPorts(key, v)
		}
		if err != nil {
			return nil, fmt.Errorf("%s of %s: %w", key, name, err)
		}
	}

	return s, nil
}

// convertPorts returns a list of structs, which are received as slices.
func convertPorts(key string, received any) (any, error) {
	if key == "forward_ports" {
		var list []struct{ Port, Protocol, ToPort, ToAddr string }
		err := dbus.Store([]any{received}, &list)
		return list, err
	}

	var list []struct{ Port, Protocol string }
	err := dbus.Store([]any{received}, &list)
	return list, err
}

// writeSettings gives an object its settings until the next reload. It empties the lists that are left out.
func (b firewalldBus) writeSettings(o object) error {
	current, err := b.readSettings(o.objectKind, o.name)
	if err != nil {
		return err
	}

	changes := maps.Clone(o.settings)
	for key, old := range current {
		if reflect.DeepEqual(old, changes[key]) {
			delete(changes, key)
		} else if list := reflect.TypeOf(old); changes[key] == nil && list.Kind() == reflect.Slice {
			changes[key] = reflect.Zero(list).Interface()
		}
	}
	if len(changes) == 0 {
		return nil
	}

	return b.call(busPath, o.iface+".set"+o.noun+"Settings"+o.version, o.name, changes).Err
}

// removeObjects needs no reload: a zone without interfaces has no effect.
func (b firewalldBus) removeObjects() error {
	for _, o := range slices.Backward(ownObjects) {
		isStored, err := b.isStored(o)
		if err != nil {
			return err
		}
		if !isStored {
			continue
		}

		var path dbus.ObjectPath
		if err := b.call(configPath, "config.get"+o.noun+"ByName", o.name).Store(&path); err != nil {
			return err
		}
		if err := b.call(path, "config."+o.iface+".remove").Err; err != nil {
			return err
		}
	}

	return b.writeSettings(object{zoneKind, zoneName, settings{}})
}
