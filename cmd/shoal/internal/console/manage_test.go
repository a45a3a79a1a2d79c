package console

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
)

func TestFormsBecomeCommands(t *testing.T) {
	for _, c := range []struct {
		form form
		want string
	}{
		{
			form{Action: "create", Name: "prod", Provider: "aws", Location: "eu-west-1", Managers: "3"},
			"shoal cloud create --provider=aws --location=eu-west-1 --managers=3 --dry-run prod",
		},
		{form{Action: "rm", Name: "prod", AllowsProtected: true}, "shoal cloud rm --allow=protected --dry-run prod"},
		{
			form{Action: "scale", Name: "prod", Workers: "0", IsConfirmed: true},
			"shoal cloud scale --name=prod --workers=0 --yes",
		},
		{
			form{Action: "replace", Name: "prod", Server: "prod-1", Type: "a b"},
			`shoal cloud replace --name=prod "--type=a b" --dry-run prod-1`,
		},
		{form{Action: "rm", Name: "prod", AllowsData: true}, "shoal cloud rm --allow=data --dry-run prod"},
		{
			form{Action: "drill", Name: "prod", Repository: "s3:far", PasswordFile: "pw"},
			"shoal cloud create --drill --restore=s3:far --password-file=pw --dry-run prod-drill",
		},
		{form{Action: "connect", Name: "old", Server: "root@host"}, "shoal up --name=old --dry-run root@host"},
		{form{Action: "replace", Name: "prod", Server: "--all"}, "must not begin with a hyphen"},
		{form{Action: "deploy"}, "unknown action"},
	} {
		args, err := c.form.arguments()
		if got := formatCommand(args); got != c.want && (err == nil || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%+v: got %q, %v; want %q", c.form, got, err, c.want)
		}
	}
}

func TestOnlyAShownPlanIsCarriedOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		results := make(chan error)
		r := &jobRunner{run: func(_ context.Context, _ []string, output io.Writer) error {
			_, _ = io.WriteString(output, strings.Repeat("x", maxJobOutput)+"end")
			return <-results
		}}
		try := func(f form, refusal string) {
			t.Helper()
			err := r.start(t.Context(), f)
			if (err == nil) != (refusal == "") || !strings.Contains(fmt.Sprint(err), refusal) {
				t.Fatalf("%+v: got %v, want %q", f, err, refusal)
			}
		}
		finish := func(err error, state string) {
			t.Helper()
			results <- err
			synctest.Wait()
			j := r.describe()
			if j.State != state || len(j.Output) != maxJobOutput || !strings.Contains(j.Output, "end") {
				t.Fatalf("the job is %s with %d bytes, want %s with the last %d",
					j.State, len(j.Output), state, maxJobOutput)
			}
		}

		plan := form{Action: "rm", Name: "prod"}
		confirmed := form{Action: "rm", Name: "prod", IsConfirmed: true, TypedName: "prod"}
		try(confirmed, "show the plan")
		try(plan, "")
		try(plan, "still running")
		finish(errors.New("refused"), jobFailed)
		try(confirmed, "show the plan")

		try(plan, "")
		finish(nil, jobPlanned)
		try(form{Action: "rm", Name: "prod", IsConfirmed: true, TypedName: "prod", AllowsData: true}, "show the plan")
		try(form{Action: "rm", Name: "prod", IsConfirmed: true, TypedName: "prod2"}, "type its name")
		try(confirmed, "")
		finish(nil, jobDone)
		try(confirmed, "show the plan")
	})
}

func TestASwarmsPageCannotRunCommands(t *testing.T) {
	live := newSwarm(t, "live")
	list := func() ([]Swarm, error) { return []Swarm{live}, nil }
	run := func(_ context.Context, args []string, _ io.Writer) error {
		t.Errorf("%q ran", args)
		return nil
	}
	origin, token := signIn(t, must(startManagementSite(t.Context(), list, run, 0)).site.newLink())

	var opened struct{ Link string }
	resp := send(t, "POST", origin+"/api/link?context=live", "", "Authorization", "Bearer "+token)
	must(0, json.NewDecoder(resp.Body).Decode(&opened))
	swarmOrigin, swarmToken := signIn(t, opened.Link)
	got := send(t, "GET", swarmOrigin+"/api/x", "", "Authorization", "Bearer "+swarmToken).StatusCode
	if got != http.StatusOK {
		t.Errorf("the swarm's console answers %d", got)
	}

	for _, headers := range [][]string{
		nil, {"Authorization", "Bearer " + swarmToken}, {"Authorization", "Bearer " + token, "Origin", swarmOrigin},
	} {
		status := send(t, "POST", origin+"/api/job", `{"Action":"scale"}`, headers...).StatusCode
		if status != http.StatusUnauthorized && status != http.StatusForbidden {
			t.Errorf("with %q the status is %d, want a refusal", headers, status)
		}
	}
}
