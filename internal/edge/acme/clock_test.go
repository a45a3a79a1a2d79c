package acme

import (
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster"
)

// The leader's clock is a year ahead for one write, and then right again. New certificates must not seem to have
// expired.
func TestCertificatesAreIssuedAfterAClockJump(t *testing.T) {
	w := newWorld(t, true)
	w.Store.SetClock(func() time.Time { return time.Now().AddDate(1, 0, 0) })
	w.changeSettings(func(s *cluster.EdgeSpec) { s.Email = "new@example.test" })
	w.Store.SetClock(time.Now)

	w.lead()
	cert := w.waitFor(func(c *cluster.Certificate) bool { return c.Issued() || c.Failures > 0 })
	if !cert.Issued() {
		t.Errorf("got no certificate, with swarm time %s ahead: %s",
			time.Until(w.Store.Now()).Round(time.Hour), cert.Problem)
	}
}
