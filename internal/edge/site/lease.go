package site

import (
	"fmt"
	"hash/crc32"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/edge/dnszone"
)

// addrsPerValue keeps a value within the 255 bytes of a TXT string. A longer lease takes several values.
const addrsPerValue = 3

// holder identifies the writer of a lease. Only swarm counts, since a site's name may change or repeat.
type holder struct {
	site  string
	swarm string
}

// holderOf includes the epoch, so that a swarm restored from a backup does not replace the lease of its original.
func holderOf(site string, s *cluster.Swarm) holder {
	return holder{site, fmt.Sprintf("%08x", crc32.ChecksumIEEE(fmt.Append(nil, s.ID, s.Epoch)))}
}

// lease is a site's claim to have its addresses under a name. Other swarms, of any version, read it as a TXT value:
//
//	site=paris swarm=5f3a09c1 n=17 ttl=60 state=up addrs=192.0.2.1,2001:db8::1
//	site=berlin swarm=0c77e2b4 n=9 ttl=60 state=idle reason=waiting role=standby data=1 addrs=
type lease struct {
	holder
	// renewals makes each value differ from the last. It may wrap.
	renewals uint16
	ttl      time.Duration
	// up is false while the site does not serve the name. Its addresses may then be removed.
	up bool
	// reason is reasonPlanned, reasonWaiting or empty.
	reason    string
	isStandby bool
	// hasClaim is set while a standby has taken the name over, and hasData if its stack has writable volumes.
	hasClaim bool
	hasData  bool
	addrs    []netip.Addr
}

// renewalInterval returns the longest time between two renewals.
func renewalInterval(ttl time.Duration) time.Duration { return ttl / 4 }

// lifetime returns how long the lease may be seen unchanged. Seeing it takes up to one more interval, which makes a
// TTL in all.
func (l lease) lifetime() time.Duration { return l.ttl - renewalInterval(l.ttl) }

// keysOf returns the keys of a name's leases, IPv4 addresses and IPv6 addresses.
func keysOf(name string) []dnszone.Key {
	leases := "_shoal." + name
	if parent, ok := strings.CutPrefix(name, "*."); ok {
		leases = "_shoal-wildcard." + parent
	}

	return []dnszone.Key{
		{Name: leases, Type: dnszone.TXT},
		{Name: name, Type: dnszone.A},
		{Name: name, Type: dnszone.AAAA},
	}
}

// encode returns at least one value. Each can be read as a lease of its own.
func (l lease) encode() (values []string) {
	state := "idle"
	if l.up {
		state = "up"
	}

	prefix := fmt.Sprintf("site=%s swarm=%s n=%d ttl=%d state=%s%s addrs=",
		l.site, l.swarm, l.renewals, l.ttl/time.Second, state, l.encodeOptionalFields())
	if len(l.addrs) == 0 {
		return []string{prefix}
	}

	for addrs := range slices.Chunk(l.addrs, addrsPerValue) {
		values = append(values, prefix+strings.Join(formatAddrs(addrs), ","))
	}
	return values
}

// encodeOptionalFields returns the fields that are not zero, each after a space.
func (l lease) encodeOptionalFields() (fields string) {
	if l.reason != "" {
		fields += " reason=" + l.reason
	}
	if l.isStandby {
		fields += " role=standby"
	}
	if l.hasData {
		fields += " data=1"
	}
	if l.hasClaim {
		fields += " claim=1"
	}
	return fields
}

// parseLease reads a TXT value, and reports whether it is a lease. It ignores unknown fields.
func parseLease(value string) (lease, bool) {
	fields := map[string]string{}
	for field := range strings.FieldsSeq(value) {
		k, v, _ := strings.Cut(field, "=")
		fields[k] = v
	}

	renewals, _ := strconv.ParseUint(fields["n"], 10, 16)
	seconds, _ := strconv.ParseUint(fields["ttl"], 10, 16)
	l := lease{
		holder:   holder{site: fields["site"], swarm: fields["swarm"]},
		renewals: uint16(renewals),
		ttl:      min(time.Duration(seconds)*time.Second, cluster.MaxDNSTTL),
		up:       fields["state"] != "idle",
		addrs:    parseAddrs(strings.Split(fields["addrs"], ",")),

		reason:    fields["reason"],
		isStandby: fields["role"] == "standby",
		hasData:   fields["data"] == "1",
		hasClaim:  fields["claim"] == "1",
	}

	return l, l.site != "" && l.swarm != "" && l.ttl > 0
}

// parseAddrs skips values that are no addresses.
func parseAddrs(values []string) (addrs []netip.Addr) {
	for _, value := range values {
		if addr, err := netip.ParseAddr(value); err == nil {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

func formatAddrs(addrs []netip.Addr) (values []string) {
	for _, addr := range addrs {
		values = append(values, addr.String())
	}
	return values
}

// union returns the addresses of all lists, sorted and without repeats.
func union(lists ...[]netip.Addr) []netip.Addr {
	return slices.Compact(slices.SortedFunc(slices.Values(slices.Concat(lists...)), netip.Addr.Compare))
}

func without[T comparable](list, others []T) []T {
	return slices.DeleteFunc(slices.Clone(list), func(v T) bool { return slices.Contains(others, v) })
}

func intersection(a, b []netip.Addr) []netip.Addr { return without(a, without(a, b)) }
