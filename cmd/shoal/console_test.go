package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/api/console"
	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/control"
	"shoal.dev/shoal/internal/control/roles"
)

// operatorConsole is a manager's console that runs this client, for an operator of the stack shop.
type operatorConsole struct {
	t      *testing.T
	server *console.Server
	who    roles.Person
	ctl    *control.Control
}

func newOperatorConsole(t *testing.T) operatorConsole {
	ctl, stop, err := startToySwarm()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(stop)

	program, err := exec.LookPath("shoal") // see TestMain
	if err != nil {
		t.Fatal(err)
	}

	// The console passes on no variables, and by default the race detector sleeps at exit.
	wrapper := filepath.Join(t.TempDir(), "shoal")
	script := fmt.Appendf(nil, "#!/bin/sh\nGORACE=atexit_sleep_ms=0 exec %q \"$@\"\n", program)
	if err := os.WriteFile(wrapper, script, 0o700); err != nil {
		t.Fatal(err)
	}

	cfg := console.Config{Client: wrapper, Observe: func() (*view.Swarm, error) {
		snap, err := ctl.Snapshot(t.Context())
		return &view.Swarm{Records: snap}, err
	}}
	cfg.API, cfg.DryRuns = newToyAPI(ctl)
	return operatorConsole{
		t:      t,
		server: console.New(cfg),
		who:    roles.Person{Name: "anna", Grants: []cluster.Grant{"operator:shop"}},
		ctl:    ctl,
	}
}

// expect sends a request and checks that the response contains the texts. It returns a preview's basis.
func (c operatorConsole) expect(path string, in *wire.Input, texts ...string) string {
	c.t.Helper()
	return c.send(path, in, texts...).Basis
}

// send is expect, and returns the whole preview.
func (c operatorConsole) send(path string, in *wire.Input, texts ...string) wire.Preview {
	c.t.Helper()
	method := http.MethodGet
	if in != nil {
		method = http.MethodPost
	}

	body, _ := json.Marshal(in)
	ctx := roles.WithPerson(c.t.Context(), c.who)
	w := httptest.NewRecorder()
	c.server.ServeHTTP(w, httptest.NewRequestWithContext(ctx, method, "/api/"+path, bytes.NewReader(body)))
	for _, text := range texts {
		if !strings.Contains(w.Body.String(), text) {
			c.t.Fatalf("%s: got %s, want %s in it", path, w.Body, text)
		}
	}

	var p wire.Preview
	_ = json.Unmarshal(w.Body.Bytes(), &p)
	return p
}

// apply previews an action, expects the texts in the preview, and confirms it.
func (c operatorConsole) apply(action string, in *wire.Input, texts ...string) {
	c.t.Helper()
	in.Basis = c.expect("actions/"+action+"/preview", in, texts...)
	c.expect("actions/"+action, in, `{"Message":`)
}

func shopStack(settings string, attachments ...wire.File) *wire.Input {
	text := "secrets: {key: {file: key.txt}}\nservices:\n  api: {secrets: [key], " + settings + "}\n"
	return &wire.Input{Target: "shop", Files: []wire.File{{Name: "shop.yaml", Text: text}}, Attachments: attachments}
}

func TestConsoleChangesStacks(t *testing.T) {
	c := newOperatorConsole(t)
	key := wire.File{Name: "key.txt", Text: "one"}
	c.expect("actions/deploy/preview", shopStack("imag: a", key), `"Status":400`, "shop.yaml:3")
	c.expect("actions/deploy/preview", shopStack("image: a, volumes: ['/srv:/srv']", key), `"Status":400`, "bind")
	onHost := shopStack("image: a", key) // roles do not cover a host's own networks
	onHost.Files[0].Text += "networks: {default: {external: true, name: bridge}}\n"
	c.expect("actions/deploy/preview", onHost, `"Status":400`, "network")
	c.expect("views/stack/shop", nil, "not found")

	c.apply("deploy", shopStack("image: 'api:1', mem_limit: 1g", key), `"To":"shop_default"`, "memory=1GiB",
		"shoal.reading=compose")
	c.expect("views/source/shop", nil, `"Latest":1`, "mem_limit")
	c.expect("actions/deploy/preview", shopStack("image: 'api:1', mem_limit: 1g"), `"Changes":[]`)

	// The second of two editors sees the change of the first, whose deploy also rotates the secret.
	second := shopStack("image: 'api:3'")
	second.Revision = 1
	second.Basis = c.expect("actions/deploy/preview", second, `"From":"api:1@`, "keeps its content")
	key.Text = "two"
	c.apply("deploy", shopStack("image: 'api:2'", key), "shop_key.v1")
	c.expect("actions/deploy", second, `"Status":409`, `"From":"api:2@`, "is at revision 2")

	c.apply("rotate-secret", &wire.Input{Target: "shop_key", Data: "three"}, "shop_key.v2", "shop_api")
	c.expect("actions/deploy/preview", shopStack("image: 'api:2'", key), "'secret rotate' has replaced")
	c.apply("rollback-stack", &wire.Input{Target: "shop", Revision: 1}, `"To":"api:1@`)
	c.expect("views/stack/shop", nil, `"Number":3,"Summary":"shop_api to api:1"`, `"Secrets":["shop_key"]`)

	// The editor's checkbox reaches the client.
	misread := shopStack("image: 'api:1', user: '${U:?a-b}'", wire.File{Name: ".env", Text: "U=u"})
	misread.AcceptCorrections = true
	c.expect("actions/deploy/preview", misread, `"To":"u"`)

	c.apply("remove-stack", &wire.Input{Target: "shop"}, `"Action":"remove","Name":"shop_api"`)
	c.expect("views/service/shop_api", nil, "not found")
}

func TestConsoleKeepsToTheGuards(t *testing.T) {
	c := newOperatorConsole(t)
	edit := func(service, password string) *wire.Input {
		text := "volumes: {data: }\nservices:\n  " + service +
			": {image: 'db:1', volumes: ['data:/data'], environment: [PW=" + password + "]}\n"
		return &wire.Input{Target: "shop", Files: []wire.File{{Name: "shop.yaml", Text: text}}}
	}

	c.apply("deploy", edit("db", "x"))
	c.expect("actions/deploy/preview", edit("pg", "x"), `"Severity":"refused"`, "would write to volume shop_data")

	emptied := edit("db", "")
	emptied.Basis = c.expect("actions/deploy/preview", emptied, `"Allow":"empty-values"`, "loses the value of PW")
	c.expect("actions/deploy", emptied, `"Status":400`, "you have not allowed")
	emptied.Allow = []string{"empty-values"}
	c.expect("actions/deploy", emptied, `{"Message":`)
	c.expect("views/stack/shop", nil, `"Origin":"anna"`, "loses the value of PW")

	ran := filepath.Join(t.TempDir(), "ran")
	emptied.Files[0].Text += "secrets: {key: {x-command: touch " + ran + "}}\n"
	c.expect("actions/deploy/preview", emptied, "x-command is not run here")
	if _, err := os.Stat(ran); err == nil {
		t.Error("the console has run a secret's command")
	}
}

func TestConsoleAsksAnAdminAboutAnOperatorsInputs(t *testing.T) {
	operator := newOperatorConsole(t)
	if _, err := operator.ctl.FinishUpgrade(t.Context()); err != nil {
		t.Fatal(err)
	}

	admin := operator
	admin.who = roles.Admin("root", "password")

	key := wire.File{Name: "key.txt", Text: "one"}
	operator.apply("deploy", shopStack("image: 'api:1'", key))

	stored := &wire.Input{Target: "shop", OnlyStores: true}
	stored.Variables.Set = map[string]string{"DIR": "/srv/other"}
	operator.apply("change-variables", stored, `"Basis"`)

	edit := shopStack("image: 'api:1', volumes: ['${DIR}:/host:ro']")
	plan := admin.send("actions/deploy/preview", edit, "anna has stored variable DIR", "anna has written secret shop_key")
	edit.Basis = plan.Basis
	admin.expect("actions/deploy", edit, `"Status":400`, "you have not allowed")

	open := shoalapi.FilterFindings(plan.Findings, shoalapi.SeverityRefusal, shoalapi.SeverityQuestion)
	edit.Allow = []string{open[0].Remedy.Allow}
	admin.expect("actions/deploy", edit, `{"Message":`)
}

// newDatabaseStack returns the input of New stack, for a database whose password is a variable.
func newDatabaseStack(variables string) *wire.Input {
	const text = `volumes: {data: }
secrets: {key: {environment: KEY}}
services:
  db:
    image: db:1
    volumes: ['data:/data']
    secrets: [key]
    environment: ['DB_PASSWORD=${DB_PASSWORD:?}']
`
	in := &wire.Input{Target: "shop", IsNew: true, Files: []wire.File{{Name: "compose.yaml", Text: text}}}
	if variables != "" {
		in.Attachments = []wire.File{{Name: ".env", Text: variables}}
	}
	return in
}

func TestConsoleStoresTheValuesOfANewStack(t *testing.T) {
	c := newOperatorConsole(t)
	first := newDatabaseStack("DB_PASSWORD=hunter2\nKEY=one")
	c.expect("actions/deploy/preview", first, `"Kind":"variable","Action":"create","Name":"DB_PASSWORD"`)
	if snap, _ := c.ctl.Snapshot(t.Context()); snap.Count(cluster.KindVariables) > 0 {
		t.Error("the preview has stored the variables")
	}

	c.apply("deploy", first)
	c.expect("views/values/shop", nil, `"Value":"hunter2"`)
	c.expect("actions/deploy/preview", first, `"Status":409`, "stack shop already exists")

	edit := newDatabaseStack("")
	edit.IsNew, edit.Revision = false, 1
	c.expect("actions/deploy/preview", edit, `"Changes":[]`)

	// The values outlast the stack, until the user deletes them.
	shop := &wire.Input{Target: "shop"}
	c.apply("remove-stack", shop, `"Action":"remove-secret"`, `"Action":"remove-variables"`)
	c.expect("views/values/shop", nil, `"Value":"hunter2"`)
	c.apply("remove-secret", &wire.Input{Target: "shop_key"}, `"Action":"remove","Name":"shop_key"`)
	c.apply("remove-variables", shop, `"Action":"remove","Name":"DB_PASSWORD"`)
}

func TestConsoleNamesTheServicesThatAnEditKeeps(t *testing.T) {
	c := newOperatorConsole(t)
	edit := func(services string) *wire.Input {
		return &wire.Input{Target: "shop", Files: []wire.File{{Name: "compose.yaml", Text: "services: " + services}}}
	}

	c.apply("deploy", edit("{web: {image: 'web:1'}, api: {image: 'api:1'}}"))
	shorter := edit("{web: {image: 'web:1'}}")
	c.expect("actions/deploy/preview", shorter, "kept: shop_api", `"Remedy":{"Action":"prune","Targets":["shop_api"]}`)

	shorter.Prune = true
	c.apply("deploy", shorter, `"Action":"remove","Name":"shop_api"`)
}

func TestConsoleKeepsExternalSecrets(t *testing.T) {
	c := newOperatorConsole(t)
	name := swarm.Annotations{Name: "shop_outside", Labels: map[string]string{cluster.LabelStack: "shop"}}
	if _, err := c.ctl.CreateSecret(t.Context(), swarm.SecretSpec{Annotations: name, Data: []byte("key")}); err != nil {
		t.Fatal(err)
	}

	text := "secrets: {shop_outside: {external: true}}\nservices:\n  api: {image: 'api:1', secrets: [shop_outside]}\n"
	files := &wire.Input{Target: "shop", Files: []wire.File{{Name: "shop.yaml", Text: text}}}
	c.apply("deploy", files)
	c.apply("remove-stack", &wire.Input{Target: "shop"}, "Keeping secret shop_outside")
	c.apply("deploy", files)
}

func TestConsoleLeavesAStoppedProfileStopped(t *testing.T) {
	c := newOperatorConsole(t)
	deploy := func(image, adminKeys string) {
		text := "services:\n  api: {image: '" + image + "'}\n  admin: {image: 'api:1', " + adminKeys + "}\n"
		c.apply("deploy", &wire.Input{Target: "shop", Files: []wire.File{{Name: "shop.yaml", Text: text}}})
	}
	deploy("api:1", "init: true")
	deploy("api:2", "profiles: [debug]")
	c.apply("stop", &wire.Input{Target: "shop_admin"})

	for _, action := range []string{"start-stack", "restart-stack"} {
		for _, change := range c.send("actions/"+action+"/preview", &wire.Input{Target: "shop"}).Changes {
			if change.Name == "shop_admin" {
				t.Errorf("%s: got %+v, want no change of that service", action, change)
			}
		}
	}
}

func TestConsoleScalingKeepsTheWayBack(t *testing.T) {
	c := newOperatorConsole(t)
	key := wire.File{Name: "key.txt", Text: "one"}
	c.apply("deploy", shopStack("image: 'api:1'", key))
	c.apply("image", &wire.Input{Target: "shop_api", Image: "api:2"})
	c.apply("scale", &wire.Input{Target: "shop_api", Replicas: new(uint64(3))})

	back := c.send("actions/rollback/preview", &wire.Input{Target: "shop_api"}, `"To":"api:1@`)
	if changes := fmt.Sprint(back.Changes); strings.Contains(strings.ToLower(changes), "replicas") {
		t.Errorf("got the changes %s, want the three replicas to stay", changes)
	}
}

func TestConsoleEditsAStackAfterARotation(t *testing.T) {
	c := newOperatorConsole(t)
	edit := func(image string) *wire.Input {
		text := "secrets: {key: {environment: KEY}}\nconfigs: {motd: {content: hello}}\n" +
			"services:\n  api: {image: '" + image + "', secrets: [key], configs: [motd]}\n"
		return &wire.Input{Target: "shop", Files: []wire.File{{Name: "compose.yaml", Text: text}}}
	}

	first := edit("api:1")
	first.IsNew, first.Attachments = true, []wire.File{{Name: ".env", Text: "KEY=one"}}
	c.apply("deploy", first)
	c.apply("rotate-secret", &wire.Input{Target: "shop_key", Data: "two"})
	c.apply("rotate-config", &wire.Input{Target: "shop_motd", Data: "goodbye"})
	c.apply("deploy", edit("api:2"), `"To":"api:2@`,
		"secret shop_key keeps its rotated value", "config shop_motd keeps its rotated value")

	snap, _ := c.ctl.Snapshot(t.Context())
	if motd, _ := snap.ConfigByName("shop_motd"); string(motd.Spec.Data) != "goodbye" {
		t.Errorf("got the config %q, want the rotated one", motd.Spec.Data)
	}
}
