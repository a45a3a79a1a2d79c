package observe

import (
	"net/url"
	"strings"
)

// FindSiteAddress returns the URL that best stands for the stack, or "" if it has none. HTTPS comes before HTTP, a host
// name of the reverse proxy before a published port, and then the shortest URL wins.
func (r Report) FindSiteAddress() string {
	var all []string
	for _, service := range r.Services {
		all = append(all, service.Addresses...)
	}
	return chooseSiteAddress(all)
}

func chooseSiteAddress(addresses []string) (best string) {
	bestRank := 0
	for _, address := range addresses {
		rank := rankSiteAddress(address)
		isShorter := rank == bestRank && len(address) < len(best)
		if rank > bestRank || isShorter {
			best, bestRank = address, rank
		}
	}
	return best
}

// rankSiteAddress returns more for a better address, and 0 for one that a browser cannot open.
func rankSiteAddress(address string) int {
	u, err := url.Parse(address)
	switch {
	case err != nil || u.Host == "" || strings.Contains(u.Host, "*"):
		return 0
	case u.Port() != "":
		return 1
	case u.Scheme == "http":
		return 2
	}
	return 3
}
