package local

import (
	"strings"
	"testing"
)

func TestOptionsWithoutEffectAreNamed(t *testing.T) {
	options := map[string]string{optionMTU: "1400", "com.docker.network.host_ipv4": "192.0.2.1"}
	if got := OptionWarning("back", options); got != "" {
		t.Errorf("got %q, want no warning", got)
	}

	options["encrypted"] = "true"
	if got := OptionWarning("back", options); !strings.HasSuffix(got, "back: encrypted") {
		t.Errorf("got %q, want it to name only the option encrypted", got)
	}
}
