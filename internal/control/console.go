package control

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/roles"
	"shoal.dev/shoal/internal/edge/owncert"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/link/pki"
)

// Team describes the team's console as far as the records show it.
func (c *Control) Team(ctx context.Context) (*cluster.Team, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	now := m.Store.Now()
	out := &cluster.Team{Problems: []string{}, Accounts: describeAccounts(snap, now)}
	if settings, ok := store.Get[*cluster.Console](snap, cluster.SingletonID); ok {
		out.Enabled = settings.Enabled
		out.Spec = settings.Spec
		out.RequiresSecondFactor = settings.RequiresSecondFactor
	}
	if out.Enabled {
		out.Problems = append(out.Problems, certificateProblems(snap, out.Spec, now)...)
		out.Ordering = !out.Spec.SelfSigned && len(snap.ConsoleKeyPair(out.Spec)) == 0
		out.Addresses = snap.ConsoleAddresses()
		out.Pin = snap.ConsolePin()
	}
	if out.Pin != "" {
		out.CACert = snap.Console().CA.Cert
	}

	return out, nil
}

func certificateProblems(snap *store.Snapshot, spec cluster.ConsoleSpec, now time.Time) []string {
	pair, err := owncert.Load(snap.ConsoleKeyPair(spec))
	switch {
	case spec.SelfSigned:
		return nil
	case spec.CertSecret == "" && snap.OwnCertificates().For(spec.Host) == nil && snap.Edge() == nil:
		return []string{"the certificate is not renewed until you run 'shoal edge enable'"}
	case err != nil && spec.CertSecret != "":
		return []string{fmt.Sprintf("secret %s cannot be served: %s", spec.CertSecret, err)}
	case err != nil:
		return nil // it is being ordered
	case now.After(pair.Leaf.NotAfter) && spec.CertSecret != "":
		return []string{fmt.Sprintf("the certificate has expired: run 'shoal secret rotate %s FILE'", spec.CertSecret)}
	case now.After(pair.Leaf.NotAfter):
		return []string{"the certificate has expired: 'shoal edge ls' shows why"}
	}

	return nil
}

// ServeConsole makes the managers serve a team's console, or replaces its settings. A self-signed console without a
// host takes the address of this manager.
func (c *Control) ServeConsole(ctx context.Context, spec cluster.ConsoleSpec) error {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return err
	}

	if self, ok := store.Get[*cluster.Node](snap, m.NodeID); ok && spec.SelfSigned {
		spec.Host = cmp.Or(spec.Host, self.ManagerHost())
	}
	if err := spec.Normalize(); err != nil {
		return err
	}

	return m.Update(ctx, func(tx *store.Tx) error {
		old, _ := store.Get[*cluster.Console](tx.Snapshot, cluster.SingletonID)
		settings := *cmp.Or(old, &cluster.Console{ID: cluster.SingletonID})

		spec := spec // the transaction may be repeated
		if err := cluster.SettleSources(&spec.From, settings.Spec.From); err != nil {
			return err
		}
		if err := cmp.Or(checkConsoleHost(tx.Snapshot, spec), checkConsoleSecrets(tx, spec)); err != nil {
			return err
		}

		if !settings.Enabled || settings.Spec.Port != spec.Port {
			releaseConsolePort(tx, settings.Spec)
			if err := claimConsolePort(tx, spec); err != nil {
				return err
			}
		}

		endOutdatedSessions(tx, &settings, spec)
		return enableConsole(tx, settings, spec)
	})
}

// endOutdatedSessions ends the sessions that must not outlive a change from the old settings to spec.
func endOutdatedSessions(tx *store.Tx, old *cluster.Console, spec cluster.ConsoleSpec) {
	if !old.Enabled { // a token that was created during the stop
		endAllSessions(tx)
		return
	}

	// Browsers would send their cookies to the service that takes the old host name.
	deleteSessions(tx, func(s *cluster.Session) bool {
		return !s.Bearer && old.Spec.Host != spec.Host || s.OIDC && old.Spec.OIDC != spec.OIDC
	})
}

// enableConsole writes the settings, unless they are as before.
func enableConsole(tx *store.Tx, old cluster.Console, spec cluster.ConsoleSpec) (err error) {
	settings := old
	settings.Enabled = true
	settings.Spec = spec
	settings.ServesAPI = true
	if spec.SelfSigned && old.CA.Cert == "" {
		settings.CA, err = pki.NewListenerCA(time.Now()) // clients compare its dates with their own clocks
	}

	if err == nil && settings != old {
		tx.Write(store.PutSpec(&settings))
	}
	return err
}

// StopConsole stops serving a team's console, ends all sessions and tokens, and discards the CA. It keeps the settings
// and the people's accounts.
func (c *Control) StopConsole(ctx context.Context) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		if tx.Console() == nil {
			return nil
		}

		settings := *tx.Console()
		settings.Enabled = false
		settings.ServesAPI = false
		settings.CA = cluster.ConsoleCA{}
		tx.Write(store.PutSpec(&settings))
		releaseConsolePort(tx, settings.Spec)
		endAllSessions(tx)
		return nil
	})
}

func checkConsoleHost(snap *store.Snapshot, spec cluster.ConsoleSpec) error {
	for _, e := range routes.Build(snap) {
		if e.Service != routes.ConsoleService && slices.Contains(e.Router.Hosts, spec.Host) {
			return invalidArgument("service %s serves %s and would get the console's cookie: choose another host name",
				e.Service, spec.Host)
		}
	}

	switch _, err := netip.ParseAddr(spec.Host); {
	case spec.CertSecret != "" || spec.SelfSigned:
		return nil
	case err == nil:
		return invalidArgument("the address %s gets no certificate: use a name, --self-signed or --cert-secret",
			spec.Host)
	case snap.Edge() == nil && snap.OwnCertificates().For(spec.Host) == nil:
		return invalidArgument("%s needs a certificate: run 'shoal edge enable' first, "+
			"or add --self-signed or --cert-secret", spec.Host)
	}
	return nil
}

func checkConsoleSecrets(tx *store.Tx, spec cluster.ConsoleSpec) error {
	for _, name := range []string{spec.CertSecret, spec.OIDC.Secret} {
		switch s, ok := tx.SecretByName(name); {
		case name == "":
		case !ok:
			return invalidArgument("secret %q not found: create it with 'shoal secret create'", name)
		case s.Spec.Labels[cluster.LabelStack] != "":
			return invalidArgument("secret %s belongs to a stack, whose operators can read it: create another", name)
		case s.Spec.Driver != nil || s.VersionOf != "":
			return invalidArgument("secret %s has a driver or is an older version: create another", name)
		}
	}
	if spec.CertSecret == "" {
		return nil
	}

	pair, err := owncert.Load(tx.ConsoleKeyPair(spec))
	if err == nil {
		err = pair.Leaf.VerifyHostname(spec.Host)
	}
	if err != nil {
		return invalidArgument("secret %s must hold the certificate chain of %s and its key: %s",
			spec.CertSecret, spec.Host, err)
	}

	return nil
}

// consoleUses reports whether the team's console reads the secret.
func consoleUses(snap *store.Snapshot, secret string) bool {
	c := snap.Console()
	return c != nil && (c.Spec.CertSecret == secret || c.Spec.OIDC.Secret == secret)
}

func claimConsolePort(tx *store.Tx, spec cluster.ConsoleSpec) error {
	port := spec.HostPort()
	id := cluster.ClaimPort(port.Protocol, port.Port)

	owner := ""
	if spec.Port != cluster.DefaultConsolePort && roles.IsSwarmPort(tx.Snapshot, port.Port) {
		owner = "the swarm"
	}
	if claim, ok := store.Get[*cluster.Claim](tx.Snapshot, id); ok {
		owner = cmp.Or(claim.OwnerName, "the "+claim.Owner)
	}
	for s := range store.List[*cluster.Service](tx.Snapshot) {
		if publishesPort(s, port) {
			owner = "service " + s.Spec.Name
		}
	}
	if owner != "" {
		return invalidArgument("port %d is in use by %s: choose another with --port", spec.Port, owner)
	}

	tx.Write(store.Create(&cluster.Claim{ID: id, Owner: cluster.ConsoleOwner}))
	return nil
}

func releaseConsolePort(tx *store.Tx, spec cluster.ConsoleSpec) {
	releaseClaim(tx, cluster.ClaimPort("tcp", uint32(spec.Port)), cluster.ConsoleOwner)
}

func publishesPort(s *cluster.Service, port cluster.HostPort) bool {
	return slices.ContainsFunc(endpointSpec(s.Spec).Ports, func(p swarm.PortConfig) bool {
		return portProtocol(p) == port.Protocol && p.PublishedPort == port.Port
	})
}

// checkClearOfConsole rejects a service that takes the console's port or host name.
func checkClearOfConsole(snap *store.Snapshot, s *cluster.Service) error {
	c := snap.Console()
	if c == nil {
		return nil
	}

	if publishesPort(s, c.Spec.HostPort()) {
		return invalidArgument("port '%d' is already in use by the console: choose another",
			c.Spec.Port)
	}
	for _, r := range labels.ParseRules(s.Spec.Labels).Routers {
		if slices.Contains(r.Hosts, c.Spec.Host) {
			return invalidArgument("the host name %s is the console's: choose another", c.Spec.Host)
		}
	}

	return nil
}
