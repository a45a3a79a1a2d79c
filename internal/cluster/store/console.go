package store

import (
	"encoding/pem"
	"iter"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/lib/textfile"
)

// Console returns the settings of the team's console, or nil unless it is served.
func (s *Snapshot) Console() *cluster.Console {
	if c, ok := Get[*cluster.Console](s, cluster.SingletonID); ok && c.Enabled {
		return c
	}
	return nil
}

// ConsoleAddresses returns where clients reach the API of the team's listener, as HOST:PORT, or nothing if it is not
// served. A self-signed listener also has the address of each manager.
func (s *Snapshot) ConsoleAddresses() []string {
	c := s.Console()
	if c == nil || !c.ServesAPI {
		return nil
	}

	addresses := []string{c.Spec.Address()}
	if !c.Spec.SelfSigned {
		return addresses
	}

	for n := range List[*cluster.Node](s) {
		spec := cluster.ConsoleSpec{Host: n.ManagerHost(), Port: c.Spec.Port}
		if spec.Host != "" && !slices.Contains(addresses, spec.Address()) {
			addresses = append(addresses, spec.Address())
		}
	}
	return addresses
}

// ConsolePin returns the [cluster.PinOf] the listener's CA, or "" unless it is self-signed.
func (s *Snapshot) ConsolePin() string {
	c := s.Console()
	if c == nil || !c.Spec.SelfSigned {
		return ""
	}

	block, _ := pem.Decode([]byte(c.CA.Cert))
	if block == nil {
		return ""
	}
	return cluster.PinOf(block.Bytes)
}

// ConsoleKeyPair returns the console's certificate chain and key in PEM, or nothing if there are none yet.
func (s *Snapshot) ConsoleKeyPair(spec cluster.ConsoleSpec) []byte {
	if spec.CertSecret != "" {
		return []byte(s.SecretText(spec.CertSecret))
	}
	if cert := s.OwnCertificates().For(spec.Host); cert != nil {
		return []byte(cert.Pair.Chain + "\n" + cert.Pair.Key)
	}
	if cert, ok := Get[*cluster.Certificate](s, spec.Host); ok && cert.Issued() {
		return []byte(cert.Pair.Chain + "\n" + cert.Pair.Key)
	}
	return nil
}

// SecretText returns the data of the secret with the name, without what editors add around a text, or "".
func (s *Snapshot) SecretText(name string) string {
	if secret, ok := s.SecretByName(name); ok {
		if payload, ok := Get[*cluster.SecretData](s, secret.ID); ok {
			// A secret that cat has joined from several files has a byte order mark for each.
			return strings.TrimSpace(strings.ReplaceAll(string(textfile.ToUTF8(payload.Data)), "\uFEFF", ""))
		}
	}
	return ""
}

// AuditNewestFirst returns the audit entries. The snapshot must not be a transaction's.
func (s *Snapshot) AuditNewestFirst() iter.Seq[*cluster.Audit] {
	return func(yield func(*cluster.Audit) bool) {
		entries := s.tables.trees[schema.tableFor(cluster.KindAudit).primaryTree]
		entries.Reverse(func(_ string, o cluster.Object) bool { return yield(o.(*cluster.Audit)) })
	}
}
