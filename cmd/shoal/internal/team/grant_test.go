package team

import (
	"fmt"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestOptionsOfAPipelinesGrant(t *testing.T) {
	const issuer = "https://ci.test"
	for want, opts := range map[string]trustOptions{
		"<nil> <nil>":                     {},
		"https://ci.test sub=a=b,c <nil>": {issuer: issuer + discoveryPath, claims: []string{" sub = a=b,c"}},
		"ref is given twice":              {issuer: issuer, claims: []string{"sub=a", "ref=b", "ref=c"}},
		"give NAME=VALUE":                 {issuer: issuer, claims: []string{"sub"}},
		"with --issuer":                   {claims: []string{"sub=a"}},
		"must name your project":          {issuer: issuer},
	} {
		if got := fmt.Sprintln(opts.parse()); !strings.Contains(got, want) {
			t.Errorf("%+v: got %q, want %q", opts, got, want)
		}
	}
}

func TestOptionsOfScopesAndMail(t *testing.T) {
	flags := newServeCommand(nil).Flags()
	if err := flags.Parse([]string{"--host=c.test", "--oidc-scopes=email, roles", "--oidc-trust-mail"}); err != nil {
		t.Fatal(err)
	}

	var spec cluster.ConsoleSpec
	want := cluster.OIDCSpec{Scopes: "email roles", TrustMail: true}
	if err := applyFlags(&spec, flags); err != nil || spec.OIDC != want {
		t.Errorf("got %+v, %v, want %+v", spec.OIDC, err, want)
	}
}

func TestAWideGrantIsWarnedOf(t *testing.T) {
	for claims, want := range map[string]string{
		"repository_id=1":                               "--claim ref=refs/heads/main --claim event_name=push",
		"repository_id=1 event_name=push":               "any branch",
		"repository_id=1 ref=a":                         "as by issue_comment",
		"sub=repo:a/b:ref:refs/heads/main":              "as by issue_comment",
		"repository_id=1 ref=a event_name=workflow_run": "as by workflow_run",
		"repository_id=1 ref=a event_name=push":         "",
		"project_id=1 ref_protected=false":              "any branch",
		"project_id=1 ref_protected=true":               "",
	} {
		trust := &cluster.CITrust{Claims: map[string]string{}}
		for claim := range strings.FieldsSeq(claims) {
			name, value, _ := strings.Cut(claim, "=")
			trust.Claims[name] = value
		}

		var got strings.Builder
		warnOfWideTrust(&got, trust)
		if !strings.Contains(got.String(), want) || want == "" && got.Len() > 0 {
			t.Errorf("%s: got %q, want %q", claims, got.String(), want)
		}
	}
}
