package alertrules

import (
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestAnOwnCertificateEnds(t *testing.T) {
	f := newFixture(t)
	put := func(secret string, days int) {
		info := cluster.OwnCertificateInfo{Secret: secret, NotAfter: f.Now.AddDate(0, 0, days)}
		f.Put(&cluster.OwnCertificate{OwnCertificateInfo: info})
	}

	put("later", 15)
	put("tls", 14)
	f.expect()

	f.Put(&cluster.Edge{Enabled: true})
	f.expect("site-certificate: is valid only until 2030-01-15 01:00 UTC: " +
		"replace it with 'shoal secret rotate tls FILE'")
}
