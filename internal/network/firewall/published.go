package firewall

import "fmt"

// Published is a port of the host that is forwarded to a container's port, Target.
type Published struct {
	Proto          string
	Number, Target uint16
	// HasClientList means that Shoal itself admits only some clients.
	HasClientList bool `json:",omitempty"`
}

func (p Published) String() string { return fmt.Sprintf("%d/%s", p.Number, p.Proto) }

// Passage says what the host's forward chains do to some connections.
type Passage struct {
	// Closed means that a chain drops all of them, in one address family at least.
	Closed bool
	// ByDefault means that a policy or a catch-all drops those that no rule accepts.
	ByDefault bool
	// Limits counts the places that drop some of them, by an address or by what cannot be evaluated.
	Limits int
	// Chain names the chain whose specific rule closes or limits the way, if any, and ListCommand shows it.
	Chain, ListCommand string

	isGuarded bool // a stranger is kept out, or a rule with this port limits the way
}

// TracePort returns what becomes of outside clients' connections to a port. Numbers that are 0 stand for any.
func (r *Ruleset) TracePort(traffic Traffic, port Published) Passage {
	return r.tracePassage(traffic, packet{
		hook:         "forward",
		in:           traffic.Uplink,
		out:          bridge,
		proto:        port.Proto,
		port:         port.Target,
		originalPort: port.Number,
		dnat:         true,
	})
}

func (r *Ruleset) tracePassage(traffic Traffic, packets ...packet) (got Passage) {
	for _, p := range traffic.inEachFamily(packets...) {
		for _, base := range r.baseChains {
			f := r.trace(base, p)
			culprit := f.suspect
			if f.isDeliberate {
				culprit = f.culprit
			}
			if culprit != nil && !got.Closed {
				got.Chain, got.ListCommand = culprit.name, culprit.listCommand()
			}

			if f.isDropped {
				got.Limits++
			}

			got.Limits += f.doubts
			got.ByDefault = got.ByDefault || f.isDropped && !f.isDeliberate
			got.Closed = got.Closed || f.isCertain
			got.isGuarded = got.isGuarded || !p.ipv6 && (f.isDropped || f.doubts > 0 && f.namesPort)
		}
	}

	return got
}

// FindIdleDenial returns the firewall, "ufw", "firewalld" or a chain, whose input rules name a published port and keep
// strangers from it, while it is open to them: forwarded packets pass no input chain. It returns "" if there is none.
func (r *Ruleset) FindIdleDenial(traffic Traffic, port Published) string {
	if port.HasClientList || r.TracePort(traffic, port).isGuarded {
		return ""
	}

	p := traffic.newInput(Port{Number: port.Number, Proto: port.Proto})
	for _, base := range r.baseChains {
		if f := r.trace(base, p); !f.isDropped || !f.namesPort {
			continue
		}

		if owner := r.owner(base); owner != "" {
			return owner
		}
		return fmt.Sprintf("chain %s of table %s", base.name, base.tableKey)
	}

	return ""
}
