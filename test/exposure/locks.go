package exposure

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// This file is the oracle of locks. It knows only what requests have reached, and what the user has unlocked.

var (
	// withoutLogin lacks only what a login asks for, and outsider only what an allowlist does.
	withoutLogin = visitor{from: Office}
	outsider     = visitor{from: Stranger, user: users[0], hasToken: true}
)

// locks has the requests that a class of check has turned away. They must not get in until their address is unlocked.
type locks map[request]bool

// learn adds the checks that the results show.
func (l locks) learn(requests []request, res results) {
	for _, r := range requests {
		switch {
		case !res.isKeptOut(r):
		case r.port == 0 && (r.visitor == withoutLogin || r.visitor == outsider):
			l[r] = true
		case r.port != 0 && (r.visitor == stranger || r.from.isNode()): // only a bind address keeps a node out
			l[r] = true
		}
	}
}

// unlock forgets the locks of an address as a refusal prints it. Only an admin opens a bind address.
func (l locks) unlock(address string, role Role) {
	before := maps.Clone(l)
	maps.DeleteFunc(l, func(r request, _ bool) bool {
		if r.port != 0 {
			return address == fmt.Sprint(r.port, "/tcp") && (role == Admin || !r.from.isNode())
		}

		// The lock of a longer path is another one, unless the address itself has had the same check.
		top := r
		top.path = "/" + strings.TrimPrefix(strings.TrimPrefix(address, r.host), "/")
		return strings.HasPrefix(r.host+r.path+"/", address+"/") && (before[top] || before[top.overOtherScheme()])
	})
}

func (l locks) list() []request { return slices.Collect(maps.Keys(l)) }

// check returns an error for the first locked request that has reached a service.
func (l locks) check(res results) error {
	for _, r := range res.sorted() {
		if l[r] {
			return fmt.Errorf("the request from %s reaches %s, although nobody has unlocked that", r, res[r])
		}
	}
	return nil
}

// listPortsBesideChecks returns, by address, the services that anybody reaches at a port although a route of theirs
// has a check. No file binds a port to the second node.
func (t *Tester) listPortsBesideChecks(res results) map[string]string {
	services := map[string]string{}
	for _, number := range portNumbers {
		name := res[request{visitor: stranger, host: t.swarm.AddressOf(SecondNode), port: number}]
		isChecked := func(r request) bool {
			return r.port == 0 && r.visitor == insider && res[r] == name && res[r.by(stranger)] == ""
		}
		if res.hasAny(isChecked) {
			services[fmt.Sprint(number, "/tcp")] = name
		}
	}
	return services
}
