package control

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/containerd/errdefs"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/edge/owncert"
	"shoal.dev/shoal/internal/edge/routes"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	maxOwnCertificates = 1000
	// maxOwnCertificateBytes bounds what each edge is sent, which is a certificate once for each of its names.
	maxOwnCertificateBytes = 32e6
	shownLostNames         = 10
)

// EdgeCertificates lists the admins' certificates.
func (c *Control) EdgeCertificates(ctx context.Context) ([]shoalapi.EdgeCertificate, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}

	out, hosts := []shoalapi.EdgeCertificate{}, hostsByOwnCertificate(snap)
	for cert := range store.List[*cluster.OwnCertificate](snap) {
		out = append(out, describeOwnCertificate(cert, hosts[cert.Secret], m.Store.WallClock()))
	}

	return out, nil
}

// AddEdgeCertificate makes the edge serve the certificate in a secret. The edge need not be enabled, so that nothing
// is ever ordered for its names. Adding one again changes nothing.
func (c *Control) AddEdgeCertificate(ctx context.Context, secret string) (*shoalapi.EdgeCertificate, error) {
	m, snap, err := c.ReadSnapshot(ctx)
	if err != nil {
		return nil, err
	}
	if err := checkEdgeSecret(snap, secret); err != nil {
		return nil, err
	}

	now := m.Store.WallClock()
	cert, warnings, err := readOwnCertificate(snap, secret, now)
	if err != nil {
		return nil, err
	}

	err = m.Update(ctx, func(tx *store.Tx) error {
		if err := checkEdgeSecret(tx.Snapshot, secret); err != nil {
			return err
		}
		return putOwnCertificate(tx, secret, now)
	})
	if err != nil {
		return nil, err
	}

	snap = m.Store.Snapshot()
	if snap.Edge() == nil {
		warnings = append(warnings, "it is not served until you run 'shoal edge enable'")
	}

	out := describeOwnCertificate(cert, hostsByOwnCertificate(snap)[secret], now)
	out.Warnings = append(out.Warnings, warnings...)
	return &out, nil
}

// RemoveEdgeCertificate stops serving a certificate, and leaves its secret. Its hosts get ordered certificates again.
func (c *Control) RemoveEdgeCertificate(ctx context.Context, secret string) error {
	return c.Write(ctx, func(tx *store.Tx) error {
		cert, ok := store.Get[*cluster.OwnCertificate](tx.Snapshot, secret)
		if !ok {
			return errdefs.ErrNotFound.WithMessage("certificate " + secret + " not found: see 'shoal edge cert ls'")
		}

		tx.Write(store.Delete(cert))
		return nil
	})
}

// readOwnCertificate reads the latest version of a secret.
func readOwnCertificate(snap *store.Snapshot, secret string, now time.Time) (*cluster.OwnCertificate, []string, error) {
	cert, warnings, err := owncert.Read([]byte(snap.SecretText(secret)), now)
	if err != nil {
		return nil, nil, invalidArgument("the edge cannot serve secret %s: %s", secret, err)
	}

	cert.Secret = secret
	return cert, warnings, nil
}

// putOwnCertificate makes a certificate's record match the latest version of its secret.
func putOwnCertificate(tx *store.Tx, secret string, now time.Time) error {
	cert, _, err := readOwnCertificate(tx.Snapshot, secret, now)
	if err != nil {
		return err
	}

	switch old, exists := store.Get[*cluster.OwnCertificate](tx.Snapshot, secret); {
	case !exists:
		if err := checkRoom[*cluster.OwnCertificate](tx, "own certificates", maxOwnCertificates); err != nil {
			return err
		}
		tx.Write(store.Create(cert))
	case old.Pair != cert.Pair:
		cert.Meta = old.Meta
		tx.Write(store.PutSpec(cert))
	}

	return checkOwnCertificateBytes(tx.Snapshot)
}

func checkOwnCertificateBytes(snap *store.Snapshot) error {
	var size int64
	for cert := range store.List[*cluster.OwnCertificate](snap) {
		size += int64(len(cert.Names) * (len(cert.Pair.Chain) + len(cert.Pair.Key)))
	}
	if size > maxOwnCertificateBytes {
		return invalidArgument("own certificates, counted once for each name, would take %s of at most %s: "+
			"remove some, or use wildcards", text.Size(size), text.Size(maxOwnCertificateBytes))
	}
	return nil
}

// hostsByOwnCertificate returns the routes' hosts, sorted, by the secret of the certificate that serves them.
func hostsByOwnCertificate(snap *store.Snapshot) map[string][]string {
	hosts := map[string][]string{}
	for _, e := range routes.Build(snap) {
		for _, host := range e.Router.Hosts {
			if cert := e.OwnCertificateOf(host); cert != nil && e.Route.HTTPS {
				hosts[cert.Secret] = append(hosts[cert.Secret], host)
			}
		}
	}

	for secret, list := range hosts {
		slices.Sort(list)
		hosts[secret] = slices.Compact(list)
	}
	return hosts
}

// describeRotatedCertificate describes the certificate in a secret's new version, or returns nil if the edge does not
// serve that secret. It warns of the names that only the old version had.
func describeRotatedCertificate(
	snap *store.Snapshot,
	secret string,
	before cluster.OwnCertificates,
) *shoalapi.EdgeCertificate {
	cert, ok := store.Get[*cluster.OwnCertificate](snap, secret)
	if !ok {
		return nil
	}

	now := time.Now()
	_, warnings, _ := readOwnCertificate(snap, secret, now) // the rotation has read it
	out := describeOwnCertificate(cert, hostsByOwnCertificate(snap)[secret], now)
	out.Warnings = append(out.Warnings, warnings...)

	after := snap.OwnCertificates()
	lost := slices.DeleteFunc(slices.Sorted(maps.Keys(before)), func(name string) bool {
		return after.For(name) != nil
	})
	if len(lost) > 0 {
		out.Warnings = append(out.Warnings, "the new certificate is not for "+text.ListSome(lost, shownLostNames)+
			": routes there get an ordered one")
	}

	return &out
}

func describeOwnCertificate(cert *cluster.OwnCertificate, hosts []string, now time.Time) shoalapi.EdgeCertificate {
	out := shoalapi.EdgeCertificate{OwnCertificateInfo: cert.OwnCertificateInfo, Hosts: append([]string{}, hosts...)}
	if cert.EndsSoon(now) {
		out.Warnings = []string{describeEnd(cert, now) + ": " + cert.Remedy()}
	}
	return out
}

func describeEnd(cert *cluster.OwnCertificate, now time.Time) string {
	verb := "expires"
	if now.After(cert.NotAfter) {
		verb = "expired"
	}
	return fmt.Sprintf("the certificate %s on %s", verb, cert.NotAfter.UTC().Format(time.DateOnly))
}
