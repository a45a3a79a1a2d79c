package team

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestServeChangesOnlyTheGivenOptions(t *testing.T) {
	provider := cluster.OIDCSpec{Issuer: "https://id.test", ClientID: "shoal"}
	for arg, want := range map[string]cluster.ConsoleSpec{
		"--host= b.test": {Host: "b.test", Port: 443, OIDC: provider},
		"--port=8443":    {Host: "a.test", Port: 8443, OIDC: provider},
		"--oidc-issuer=": {Host: "a.test", Port: 443},

		"--oidc-issuer=https://id.test/.well-known/openid-configuration": {Host: "a.test", Port: 443, OIDC: provider},
	} {
		flags := newServeCommand(nil).Flags()
		if err := flags.Parse([]string{arg}); err != nil {
			t.Fatal(err)
		}

		spec := cluster.ConsoleSpec{Host: "a.test", Port: 443, OIDC: provider}
		if err := applyFlags(&spec, flags); err != nil || spec != want {
			t.Errorf("%s: got %+v, %v", arg, spec, err)
		}
	}
}

func TestNamesCannotForgeRowsOfTheActivity(t *testing.T) {
	var out strings.Builder
	printActivity(&out, []cluster.Audit{{Who: "kim\n2026\troot\x1b[2J", Action: "start"}})
	if got := out.String(); strings.Count(got, "\n") != 2 || strings.Contains(got, "\x1b") {
		t.Errorf("got %q", got)
	}
}
