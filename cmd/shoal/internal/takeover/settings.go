package takeover

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"shoal.dev/shoal/cmd/shoal/internal/takeover/fleet"
	"shoal.dev/shoal/internal/lib/text"
)

// safeguard is a setting of dockerd without which something is more open.
type safeguard struct {
	// idle lists the values that guard nothing, besides an empty one.
	idle []string
	// effect says what happens in Shoal.
	effect string
}

var safeguards = map[string]safeguard{
	"authorization-plugins": {nil, "no plugin checks requests to Shoal's socket"},
	"default-network-opts":  {nil, "networks that are created anew lack these options"},
	"default-runtime":       {[]string{"runc", "crun"}, "tasks run with Shoal's default runtime"},
	"icc":                   {[]string{"true"}, "plain containers on the default bridge reach each other"},
	"ip": {[]string{"0.0.0.0"}, "ports keep their address, but a container that is created anew " +
		"publishes at all addresses, unless it names one"},
	"ip-forward":      {[]string{"true"}, "Shoal turns forwarding on"},
	"ip-masq":         {[]string{"true"}, "containers on the default bridge reach the outside"},
	"ip6tables":       {[]string{"true"}, "rules for incoming IPv6 traffic do not guard published ports"},
	"iptables":        {[]string{"true"}, "rules for incoming traffic, such as ufw's, do not guard published ports"},
	"seccomp-profile": {[]string{"builtin", "unconfined"}, "containers get Shoal's profile"},
	"selinux-enabled": {[]string{"false"}, "SELinux does not confine containers"},
	"userns-remap":    {nil, "root in a container is the host's root"},
}

// usualFlags are those of dockerd's packaged units, which say nothing of containers.
var usualFlags = []string{"config-file", "containerd"}

func isSafeguard(key, value string) bool {
	s, ok := safeguards[key]
	return ok && !slices.Contains(s.idle, value) && !slices.Contains([]string{"", "[]", "{}", "null"}, value)
}

// normalize returns a setting in one form for each value, and a string without its quotes.
func normalize(setting json.RawMessage) string {
	var value any
	_ = json.Unmarshal(setting, &value) // a missing one is null
	data, _ := json.Marshal(value)      // it has come as JSON
	return strings.Trim(string(data), `"`)
}

// addDifferences notes each of Docker's keys and flags that is neither added to Shoal's nor the same there.
func (r *settingsResult) addDifferences(theirs, ours map[string]json.RawMessage, flags map[string]string) {
	compare := func(key, name, value string) {
		switch own, ok := ours[key]; {
		case slices.Contains(r.Added, key), ok && normalize(own) == value:
		case isSafeguard(key, value):
			r.Lost = append(r.Lost, key)
		case ok:
			r.Overruled = append(r.Overruled, key)
		default:
			r.Left = append(r.Left, name)
		}
	}

	for _, key := range slices.Sorted(maps.Keys(theirs)) {
		compare(key, key, normalize(theirs[key]))
	}

	for _, key := range slices.Sorted(maps.Keys(flags)) {
		if theirs[key] == nil && !slices.Contains(usualFlags, key) && key != "label" { // labels are copied
			compare(key, "--"+key, flags[key])
		}
	}
}

// describeSettings returns remarks without a subject. They name no value, which may hold a password.
func describeSettings(r settingsResult, wouldLock bool) (remarks fleet.Remarks) {
	switch added := "daemon.json gets " + text.List(r.Added); {
	case r.NeedsRestart && wouldLock:
		remarks.Add(fleet.Note, "", "%s; for all of them to apply, restart and unlock shoald", added)
	case r.NeedsRestart:
		remarks.Add(fleet.Note, "", "%s; shoald restarts, which stops no container", added)
	case len(r.Added) > 0:
		remarks.Add(fleet.Note, "", "%s", added)
	}

	if len(r.Left) > 0 {
		remarks.Add(fleet.Note, "", "not copied from Docker's daemon.json: %s", text.List(r.Left))
	}
	if len(r.Overruled) > 0 {
		remarks.Add(fleet.Note, "", "daemon.json keeps other values than Docker's for %s", text.List(r.Overruled))
	}

	for _, key := range r.Lost {
		remarks.Add(fleet.Risk, "", "Docker's %q does not move: %s", key, safeguards[key].effect)
	}

	return remarks
}

func namesHostGateway(extraHosts []string) bool {
	return slices.ContainsFunc(extraHosts, func(entry string) bool {
		return strings.HasSuffix(entry, ":host-gateway") || strings.HasPrefix(entry, "host-gateway ") // a service's
	})
}

// describeGateway names a node's members for which "host-gateway" changes. Docker's address is not carried over, since
// it is gone once Docker is switched off.
func describeGateway(r settingsResult, node string, members []*member) (remarks fleet.Remarks) {
	var users []string
	for _, m := range members {
		if m.usesHostGateway && (m.Node == node || m.Node == "") {
			users = append(users, m.Name)
		}
	}

	switch change := fmt.Sprintf("for %s, host-gateway is no longer %s", listSome(users), r.Gateway); {
	case len(users) == 0, !r.Gateway.IsValid():
	case len(r.GatewayPorts) > 0:
		remarks.Add(fleet.Loss, node, "%s, the only address of %s: listen at one that outlasts Docker, "+
			`and set it as "host-gateway-ip" in Shoal's daemon.json`, change, text.ListSome(r.GatewayPorts, shownPorts))
	default:
		remarks.Add(fleet.Note, node, "%s, but another address of the host", change)
	}

	return remarks
}
