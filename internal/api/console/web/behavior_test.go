package web_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/browser"
)

func TestBehavior(t *testing.T) {
	b := browser.Start(t)
	for name, test := range map[string]func(*testing.T, *fakeServer, *browser.Page){
		"patches":          testPatches,
		"lost connection":  testLostConnection,
		"changed preview":  testChangedPreview,
		"overtaken edit":   testOvertakenEdit,
		"editor":           testEditor,
		"editor's caveats": testEditorCaveats,
		"missing values":   testMissingValues,
		"draining node":    testDrainingNode,
		"slow actions":     testSlowActions,
		"shortcuts":        testShortcuts,
		"times":            testTimes,
		"log text":         testLogText,
		"zoom":             testZoom,
		"hidden tab":       testHiddenTab,
		"attachments":      testAttachments,
		"forms":            testForms,
		"tokens":           testTokens,
		"git":              testGit,
		"config":           testConfig,
		"losses":           testLosses,
		"remedies":         testRemedies,
		"operations":       testOperations,
		"locks":            testLocks,
		"restore":          testRestore,
		"maintenance":      testMaintenance,
		"generated value":  testGeneratedVariable,
		"refused commit":   testRefusedCommit,
		"commit status":    testCommitStatus,
		"viewer's buttons": testViewer,
	} {
		t.Run(name, func(t *testing.T) {
			s := serve(t, typical.state())
			p := b.Open(t, s.url, browser.Options{Zone: "Europe/Berlin"})
			p.See("2 problems need attention")
			test(t, s, p)
		})
	}
}

const noDialog = `!document.querySelector("dialog")`

func wantApplied(t *testing.T, s *fakeServer, want ...wire.Input) {
	t.Helper()
	if got := s.current().applied; !reflect.DeepEqual(got, want) {
		t.Errorf("applied %+v, want %+v", got, want)
	}
}

func testPatches(_ *testing.T, s *fakeServer, p *browser.Page) {
	patch := `{"Problems": null, "Services": {"` + id(0) + `": {"Running": 1}, "` + id(1) + `": null}}`
	s.update(func(st *state) { st.views["overview"] = json.RawMessage(patch) })
	p.See("Nothing needs attention", "shop_api up 1/3") // a node is still down
	p.SeeNo("shop_db")
}

func testLostConnection(_ *testing.T, s *fakeServer, p *browser.Page) {
	s.update(func(st *state) { st.refusal = &wire.Error{Status: http.StatusBadGateway, Message: "node1 is away"} })
	p.See("shows the swarm as of 10:15", "shop_db")

	// What was removed in the meantime comes in no patch.
	s.update(func(st *state) { *st = empty.state() })
	p.See("All is well", "No services yet")
	p.SeeNo("as of")
}

func testChangedPreview(t *testing.T, s *fakeServer, p *browser.Page) {
	p.Press("shop_api", "Scale shop_api")
	p.Fill("Replicas", "0")
	p.See("3 tasks replaced")

	s.update(func(st *state) {
		st.preview = wire.Preview{Basis: "second", Changes: []wire.Change{{Effect: "7 stop"}}}
	})
	p.Press("Scale")
	p.See("nothing was applied", "7 stop")
	wantApplied(t, s)

	p.Press("Scale")
	p.Until(noDialog)
	wantApplied(t, s, wire.Input{Target: "shop_api", Basis: "second", Replicas: new(uint64(0))})
}

func testOvertakenEdit(t *testing.T, s *fakeServer, p *browser.Page) {
	files := func(from, to string) []wire.File {
		return []wire.File{{Name: "shop.yaml", Text: strings.Replace(composeFile, from, to, 1)}}
	}
	mine, theirs := files("3.4", "3.5"), files("replicas: 3", "replicas: 9")

	p.Press("shop", "Edit")
	p.Fill("shop.yaml", mine[0].Text)
	p.Press("Nodes") // the draft outlasts this
	p.See("192.0.2.11")
	s.update(func(st *state) { st.views["source"] = wire.Source{Revision: 13, Latest: 13, Files: theirs} })
	p.Visit("#/edit/shop")
	p.See("Revision 13 was deployed while you were editing", "- replicas: 3 + replicas: 9")

	p.Press("Continue with my text", "Show changes")
	p.See("- replicas: 9 + replicas: 3", "3 tasks replaced")
	inspect(t, p, true)
	p.Press("Deploy this change")
	p.See("Deploys")
	wantApplied(t, s, wire.Input{Target: "shop", Basis: "first", Revision: 13, Files: mine, Attachments: []wire.File{}})
}

func testSlowActions(_ *testing.T, s *fakeServer, p *browser.Page) {
	s.update(func(st *state) { st.stalled = true })
	p.Press("shop", "Edit", "Show changes", "Deploy this change", "Alerts")
	p.See("Add a silence")
	s.update(func(st *state) { st.stalled = false })
	p.SeeMessage("Applied deploy")
	p.See("Add a silence") // the user stays where they went

	s.update(func(st *state) { st.stalled = true })
	p.Press("Add a silence", "Silence", "Close")
	s.update(func(st *state) { st.stalled, st.actionError = false, "no leader" })
	p.SeeMessage("Add a silence: no leader")
}

func testEditor(_ *testing.T, _ *fakeServer, p *browser.Page) {
	p.Press("New stack", "Show changes")
	p.See("Enter a name")
	p.Fill("Name of the stack", "blog")
	p.Press("Show changes")
	p.See("Deploy this change")

	p.Fill("compose.yaml", "a:")
	p.SeeNo("Deploy this change")
	p.Type(browser.Enter + "b: 1" + browser.Enter + "c")
	p.Until(`document.activeElement.value === "a:\n  b: 1\n  c"`)

	// The colored copy must wrap as the text area does.
	p.Fill("compose.yaml", strings.Repeat("key:\t"+strings.Repeat("long-word ", 19)+"# é\n\n", 30))
	p.Until(`document.activeElement.scrollHeight === document.activeElement.clientHeight`)
}

func testShortcuts(_ *testing.T, _ *fakeServer, p *browser.Page) {
	p.Type("gs")
	p.See("1 degraded")
	p.Type("jjk" + browser.Enter)
	p.Until(`location.hash === "#/stack/shop"`)
	p.See("Deploys")
	p.Type(browser.Escape)
	p.SeeIn("h1", "Stacks")

	p.Type("/")
	p.Fill("Name or command", "RESTART db")
	p.See("Restart support_db")
	p.Type(browser.Down + browser.Enter)
	p.SeeIn("dialog h2", "Restart support_db")

	p.Press("Cancel", "Settings", "Single-key shortcuts", "Dark")
	p.Type("go")
	p.Until(`location.hash === "#/settings" && getComputedStyle(document.body).colorScheme === "dark"`)
}

func testTimes(t *testing.T, s *fakeServer, p *browser.Page) {
	p.Press("Logs", "Last night")
	for _, c := range []struct{ typed, want string }{
		{`"a since:b"`, `"a since:b" since:2026-12-17T21:00:00.000Z until:2026-12-18T05:00:00.000Z`},
		{"since:23:30 until:1:00", "since:2026-12-17T22:30:00.000Z until:2026-12-18T00:00:00.000Z"},
		{"x Since:2026-07-01", "x since:2026-06-30T22:00:00.000Z"},
		{"since:1d2h", "since:2026-12-17T07:1"},
	} {
		p.Fill("Query", c.typed)
		p.Type(browser.Enter)
		p.See("150 lines")
		if got := strings.Join(s.current().logQueries, "\n"); !strings.Contains(got, c.want) {
			t.Errorf("%s was not sent as %s:\n%s", c.typed, c.want, got)
		}
	}

	p.Fill("Query", "since:2026-02-30")
	p.Type(browser.Enter)
	p.See(`"2026-02-30" is not a time`)
}

func testLogText(_ *testing.T, s *fakeServer, p *browser.Page) {
	s.update(func(st *state) {
		st.logs = list(201, typical.logLine)
		st.logs[0].Text = "\x1b[31m<b>f(x)</b>\x1b[0m!"
		st.logs[200].Text = "the oldest"
	})

	p.Visit(`#/logs?q="f(x"`)
	p.SeeIn(".log li:last-child", "<b>f(x)</b>!")
	p.SeeIn("mark", "f(x")
	p.Press("Load older lines")
	p.SeeIn(".log li", "the oldest")
	p.See("201 lines")
}

func testForms(t *testing.T, s *fakeServer, p *browser.Page) {
	p.Press("node1", "Label node1")
	p.Fill("Labels", "zone: a")
	p.See(`"zone: a" is not a label`)
	p.Fill("Labels", " zone = a=b \n\nssd")
	p.Press("Label")
	p.Until(noDialog)

	p.Press("Alerts", "Silence node5 is down")
	p.Fill("Duration", "soon")
	p.Press("Silence")
	p.See(`"soon" is not a duration`)
	p.Fill("Duration", "1H 30 min")
	p.Press("Silence", "Change rule service-short", "Disabled", "Save")
	p.Until(noDialog)

	wantApplied(t, s,
		wire.Input{Target: id(0), Basis: "first", Labels: map[string]string{"zone": "a=b", "ssd": ""}},
		wire.Input{Silence: cluster.SilenceSpec{Node: "node5", Rule: "node-down", For: 90 * time.Minute}},
		wire.Input{Rule: cluster.AlertRuleSpec{
			Name: "service-short", Off: true, For: 2 * time.Minute, Level: "warning",
		}},
	)
}

func testConfig(t *testing.T, s *fakeServer, p *browser.Page) {
	s.update(func(st *state) {
		st.views["stack"] = wire.Stack{Name: "shop", Configs: []string{"site"}, Can: allActions}
		st.views["config"] = wire.File{Text: "a=1\n"}
	})
	p.Press("shop", "Rotate config site")
	p.Until(`document.querySelector("textarea").value === "a=1\n"`)
	p.Fill("New value", "a=2\n")

	s.update(func(st *state) { st.views["config"] = wire.File{Text: "a=7\n"} })
	p.See("- a=7 + a=2")
	p.Press("Rotate")
	p.Until(noDialog)
	wantApplied(t, s, wire.Input{Target: "site", Basis: "first", Data: "a=2\n"})
}

func testZoom(_ *testing.T, _ *fakeServer, p *browser.Page) {
	p.Press("shop_api")
	p.See("ran out of memory")
	p.Drag(".graph svg", 0.758, 0.258)

	p.Press("2026-12-18 09:30:20 to 2026-12-18 10:00:40")
	p.Fill("To", "2026-12-17")
	p.Press("Show")
	p.See("must start before it ends")
}

// A headless browser hides no tab, so the test tells the page that it has.
func testHiddenTab(t *testing.T, s *fakeServer, p *browser.Page) {
	const setHidden = `Object.defineProperty(document, "hidden", {value: %t, configurable: true})
		.dispatchEvent(new Event("visibilitychange"))`

	p.Press("shop_api")
	p.See("upstream timed out")
	p.Eval(fmt.Sprintf(setHidden, true))

	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	err := lab.Wait(ctx, "the tab holds no connection", func(context.Context) error {
		if n := s.requests.Load(); n > 0 {
			return fmt.Errorf("it has %d", n)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	s.update(func(st *state) { *st = empty.state() })
	p.Eval(fmt.Sprintf(setHidden, false))
	p.See("No task is running", "Nothing has been logged yet")
}

func testAttachments(t *testing.T, s *fakeServer, p *browser.Page) {
	const choose = `((input, list) => {
		list.items.add(new File([%s], "api.env"));
		input.files = list.files;
		input.dispatchEvent(new Event("change"));
	})(document.querySelector("[type=file]"), new DataTransfer())`

	p.Press("shop", "Edit", "Variables and other files")
	p.Eval(fmt.Sprintf(choose, "new Uint8Array([255, 254])"))
	p.See("api.env is not UTF-8 text")
	p.Eval(fmt.Sprintf(choose, `"A=é\r\n"`))
	p.Fill("Path of file 1", "env/api.env")
	p.Eval(fmt.Sprintf(choose, `"by mistake"`))
	p.Press("Remove file 2")
	p.Press("Remove services that are not in the file", "Show changes", "Deploy this change")
	p.See("Deploys")

	wantApplied(t, s, wire.Input{
		Target: "shop", Basis: "first", Revision: 12, Prune: true,
		Files:       []wire.File{{Name: "shop.yaml", Text: composeFile}},
		Attachments: []wire.File{{Name: "env/api.env", Text: "A=é\r\n"}},
	})
}

func testViewer(_ *testing.T, s *fakeServer, p *browser.Page) {
	p.Press("shop_api")
	p.See("Restart", "Shell")
	s.update(func(st *state) { st.views["service"] = json.RawMessage(`{"Can": null}`) })
	p.SeeNo("Restart")
	p.SeeNo("Shell")
	p.See("shop_api.1")
}

func testTokens(t *testing.T, s *fakeServer, p *browser.Page) {
	p.Visit("#/settings")
	p.See("grafana operator:shop", "expired", "https://gitlab.com")
	p.Press("Remove token grafana", "Remove")
	p.SeeMessage("Applied remove-token")
	wantApplied(t, s, wire.Input{Target: "grafana"})
}

func testGit(t *testing.T, s *fakeServer, p *browser.Page) {
	p.Visit("#/stack/shop")
	p.See("git@github.com:acme/shop.git#main", "Raise the card timeout", "<b>no rule</b>")
	p.See("Revision 12 failed " + typical.commit(1).ShortID() + " Retry refused payments")
	p.Press("Sync shop", "Sync")
	p.SeeMessage("Applied sync-stack")
	wantApplied(t, s, wire.Input{Target: "shop"})
}
