package machines

import (
	"fmt"
	"net/netip"

	"shoal.dev/shoal/internal/cluster"
)

// adviseOnJoin adds the ways out to the error of a join.
func (u *upRun) adviseOnJoin(err error) error {
	err = fmt.Errorf("%w\nif no manager answers, open that TCP port on the hosts and at the provider", err)

	// Leaving ends a swarm, which is harmless only for one that this run has created.
	if first := founder(u.machines); u.created && first.mayBeBehindNAT() {
		err = fmt.Errorf("%w\nif %s is behind NAT, the others need its outer address:\n"+
			"run there: shoal swarm leave --force\nand then add ,addr=OUTER-IP to it", err, first.name())
	}

	return err
}

// mayBeBehindNAT reports whether a member advertises a private address by default, and was reached under another.
func (m *machine) mayBeBehindNAT() bool {
	advertised, err := netip.ParseAddr(m.membership.NodeAddr)
	return err == nil && m.addr == "" && !cluster.IsPublic(advertised) && advertised.String() != m.host
}
