package observe

import (
	"strings"
	"testing"
)

func TestChooseSiteAddress(t *testing.T) {
	for addresses, want := range map[string]string{
		"10.0.0.1:5432 db.test:53/udp https://*.test":              "",
		"http://10.0.0.1:80 http://a-long-name.test":               "http://a-long-name.test",
		"https://api.shop.test http://shop.test https://shop.test": "https://shop.test",
	} {
		if got := chooseSiteAddress(strings.Fields(addresses)); got != want {
			t.Errorf("%s: got %q, want %q", addresses, got, want)
		}
	}
}
