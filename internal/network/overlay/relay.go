package overlay

import (
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"shoal.dev/shoal/internal/network"
	"shoal.dev/shoal/internal/network/probe"
	"shoal.dev/shoal/internal/network/rule"
	"shoal.dev/shoal/internal/network/ruleset"
)

// relayTable is the table in the WireGuard namespace of a relay.
var relayTable = ruleset.Table{Family: unix.NFPROTO_IPV4, Name: "shoal"}

// relayState is what the WireGuard namespace forwards.
type relayState struct {
	isOff    bool // known to forward nothing
	between  []netip.Addr
	baseline ruleset.Baseline
}

// ensureRelay lets the WireGuard namespace forward tunnels' packets between some peers' addresses, and nothing else.
// WireGuard has checked their sources.
func (k *Kernel) ensureRelay(between []netip.Addr) error {
	if len(between) < 2 {
		return k.stopRelay()
	}

	k.enc.relay.isOff = false
	if err := k.ensureRelayRules(between); err != nil {
		return err
	}

	return k.enc.ns.Do(func() error {
		for _, s := range [][2]string{
			{"net/ipv4/conf/all/send_redirects", "0"}, // packets leave by the interface that they came from
			{"net/ipv4/conf/" + k.enc.link.Name + "/send_redirects", "0"},
			{forwardingSwitches[network.IPv4], "1"},
		} {
			changed, err := setSysctl(s[0], s[1])
			if err != nil {
				return err
			}
			if changed {
				k.recordChange("the relay's %s", s[0])
			}
		}
		return nil
	})
}

// stopRelay turns forwarding off, which a new namespace may have inherited. Rules that are left then see no packet.
func (k *Kernel) stopRelay() error {
	if k.enc.relay.isOff {
		return nil
	}

	return k.enc.ns.Do(func() error {
		_, err := setSysctl(forwardingSwitches[network.IPv4], "0")
		k.enc.relay.isOff = err == nil
		return err
	})
}

func (k *Kernel) ensureRelayRules(between []netip.Addr) error {
	relay, ns := &k.enc.relay, k.enc.ns
	var isIntact bool
	err := ns.Do(func() (err error) {
		isIntact, err = relay.baseline.Intact([]ruleset.Table{relayTable})
		return err
	})
	if err != nil || isIntact && slices.Equal(relay.between, between) {
		return err
	}

	k.recordChange("the relay's ruleset")
	var b ruleset.Batch
	addRelayRules(b.In(relayTable), between, k.want.Ingress.Port)

	relay.baseline.Invalidate()
	if err := ruleset.Commit(ns, &b); err != nil {
		return err
	}

	relay.between = between
	return ns.Do(relay.baseline.Record)
}

func addRelayRules(w ruleset.Writer, between []netip.Addr, tunnelPort uint16) {
	w.DeleteTable()
	w.AddTable()

	var elements []rule.Element
	for _, a := range between {
		elements = append(elements, rule.Element{Key: a.AsSlice()})
	}

	relayed := rule.Set{Name: "relayed", Key: rule.IPv4.Addr}
	w.AddSet(relayed)
	w.AddElements(relayed, elements)

	w.AddBaseChain("forward", ruleset.Filter(ruleset.Forward, ruleset.Filtering), []rule.Rule{
		{rule.IPv4.Source().NotIn(relayed), rule.Drop},
		{rule.IPv4.Dest().NotIn(relayed), rule.Drop},
		{rule.UDP, rule.LaterFragment, rule.Accept}, // useless without the first
		{rule.UDP, rule.DestPort.Is(rule.Port(tunnelPort)), rule.Accept},
		{rule.UDP, rule.DestPort.Is(rule.Port(probe.DiscardPort)), rule.Accept},
		{rule.Drop},
	})
}
