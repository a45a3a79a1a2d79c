package routes

import (
	"bytes"
	"slices"
	"strings"
	"unicode"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
)

// BuildAround returns the part of the table that decides how the stored service svc is served: its entries are those of
// [Build], and so is what [Table.MayHaveLostTLS] reports of them. It leaves out services that name none of its hosts.
func BuildAround(snap *store.Snapshot, svc *cluster.Service) Table {
	hosts, ok := listOnlyHosts(svc)
	if !ok {
		return Build(snap)
	}

	search := hostSearch{hosts: hosts}
	neighbors := readSources(snap, func(other *cluster.Service) bool {
		return other.ID == svc.ID || search.mayFindIn(other.Spec.Labels)
	})
	return buildFrom(snap, neighbors, func() []source { return readSources(snap, nil) })
}

// listOnlyHosts returns the hosts of a service's routes. It reports false unless a service with an equal rule has to
// spell one of them: a rule may name none, and an IPv6 address has many spellings.
func listOnlyHosts(svc *cluster.Service) (hosts [][]byte, ok bool) {
	defs, err := labels.Parse(svc.Spec.Labels)
	if err != nil {
		return nil, false
	}

	for _, router := range defs.Routers {
		if !router.OnlyHosts {
			return nil, false
		}

		for _, host := range router.Hosts {
			if strings.Contains(host, ":") {
				return nil, false
			}
			hosts = append(hosts, []byte(host))
		}
	}
	return hosts, true
}

// hostSearch looks for host names in labels, far faster than they can be parsed.
type hostSearch struct {
	hosts [][]byte
	lower []byte // the current value; reused
}

// mayFindIn reports false only if no value names one of the hosts. Escapes and international names may stand for any.
func (s *hostSearch) mayFindIn(values map[string]string) bool {
	isNamed := func(host []byte) bool { return bytes.Contains(s.lower, host) }
	for _, value := range values {
		s.lower = s.lower[:0]
		for _, r := range value {
			if r < ' ' || r > '~' || r == '\\' {
				return true
			}
			s.lower = append(s.lower, byte(unicode.ToLower(r)))
		}

		if bytes.Contains(s.lower, []byte("xn--")) || slices.ContainsFunc(s.hosts, isNamed) {
			return true
		}
	}
	return false
}
