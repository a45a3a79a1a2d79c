package web_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/test/testsize"
)

// pages lists every page, with a text that it shows with data and one that it shows without.
var pages = []struct{ name, address, full, empty string }{
	{"overview", "#/", "problems need attention", "No services yet"},
	{"night", "#/?since=night", "Peak memory", "All is well"},
	{"stacks", "#/stacks", "1 degraded", "No stacks yet"},
	{"stack", "#/stack/shop", "card_key", "No revisions"},
	{"edit", "#/edit/shop", "From revision 12", "Show changes"},
	{"connect", "#/connect", "Repository URL", "Create and deploy"},
	{"service", "#/service/shop_api", "ran out of memory", "No task is running"},
	{"canary", "#/service/shop_web", "b07e22", "The timer is paused"},
	{"sites", "#/sites", "does not resolve", "The reverse proxy is disabled"},
	{"volumes", "#/volumes", "shoal volume recover", "No volumes yet"},
	{"files", "#/files/1", "1 to 4 of 100,000", "1 to 4 of 100,000"},
	{"file", "#/files/1?path=notes.txt", "Save", "Save"},
	{"images", "#/images", "Has 2 of 3 copies", "No images are stored"},
	{"task", "#/task/1", "Exit code 137", "Nothing has been logged yet"},
	{"nodes", "#/nodes", "192.0.2.11", "a role for all stacks"},
	{"node", "#/node/1", "linux/amd64", "Nothing was measured"},
	{"disk", "#/disk/1", "Container logs", "Container logs"},
	{"logs", "#/logs", "Missing from this result: node5", "No lines found"},
	{"activity", "#/activity", "scaled to 3", "The audit log is empty"},
	{"alerts", "#/alerts", "moving the database", "No notifications"},
	{"swarms", "#/swarms", "unreachable", "0 services"},
	{"settings", "#/settings", "project_id=42", "No tokens"},
}

// mainPages have their accessibility trees in testdata.
var mainPages = []string{"overview", "service", "edit", "alerts"}

const atRest = `!document.querySelector(".outline")`

// inspect checks the page on each screen. Only a full run audits what is not essential.
func inspect(t *testing.T, p *browser.Page, essential bool) {
	t.Helper()
	for _, screen := range browser.Screens() {
		p.Use(screen)
		if essential {
			p.Audit()
		} else {
			p.Inspect()
		}
	}
}

func TestPages(t *testing.T) {
	b := browser.Start(t)
	for name, swarm := range map[string]inventory{"typical": typical, "empty": empty, "crowded": crowded} {
		t.Run(name, func(t *testing.T) {
			tab := b.Open(t, serve(t, swarm.state()).url, browser.Options{})
			for _, page := range pages {
				t.Run(page.name, func(t *testing.T) {
					want := page.full
					if swarm == empty {
						want = page.empty
					}

					p := tab.For(t)
					p.Visit(page.address)
					p.See(want)
					p.Until(atRest)
					if swarm == typical && slices.Contains(mainPages, page.name) {
						p.Use(browser.Options{})
						p.MatchTree(filepath.Join("testdata", page.name+".txt"))
					}
					inspect(t, p, swarm == typical)
				})
			}
		})
	}
}

// Each of these widths is the least at which some part keeps its wider layout.
func TestBreakpoints(t *testing.T) {
	if !testsize.IsFull() {
		t.Skip("run make test-long")
	}

	swarm := typical
	swarm.suffix = crowded.suffix
	p := browser.Start(t).Open(t, serve(t, swarm.state()).url, browser.Options{})
	for _, page := range pages {
		p.Visit(page.address)
		p.See(page.full)
		p.Until(atRest)
		for _, width := range []int{475, 800, 1155} {
			p.Use(browser.Options{Width: width})
			p.Audit()
		}
	}
}

func TestDialogs(t *testing.T) {
	tab := browser.Start(t).Open(t, serve(t, typical.state()).url, browser.Options{})
	for _, c := range []struct{ address, button, want string }{
		{"#/", "Explain shop_worker", "upstream timed out"},
		{"#/", "Other", "in your time zone"},
		{"#/", "Go to", "Stacks"},
		{"#/service/shop_api", "Change image of shop_api", "3 tasks replaced"},
		{"#/service/shop_api", "Memory as table", "2026-12-18 09:14:40"},
		{"#/service/shop_web", "Promote shop_web", "web:3.7"},
		{"#/nodes", "Add a node", "shoal swarm join"},
		{"#/files/1", "Upload a file", "owner of this folder"},
		{"#/logs", "Syntax", "stream:access"},
		{"#/alerts", "Add a receiver", "stored as a secret"},
		{"#/alerts", "Add a rule", "Threshold"},
		{"#/alerts", "Add a silence", "matches any text"},
		{"#/swarms", "Add a swarm", "shoal up"},
		{"#/stack/shop", "Sync shop", "undoes a rollback"},
		{"#/stacks", "Restore from backups", "a stack that was removed"},
		{"#/stack/shop", "Git settings", "ssh-ed25519"},
		{"#/stack/shop", "Log of " + typical.commit(0).ShortID(), "[2/3] COPY"},
		{"#/stack/shop", "Start maintenance of shop", "status 503"},
		{"#/stack/shop", "Show SITE", "shop.example.org"},
		{"#/stack/shop", "Import an env file", "keep their values"},
		{"#/stack/shop", "Changes in revision 12", "Compared with revision 11"},
		{"#/settings", "Remove token deploy", "builds end"},
		{"#/settings", "Require 2FA", "are signed out"},
		{"#/settings", "List the shortcuts", "previous row"},
	} {
		t.Run(c.button, func(t *testing.T) {
			p := tab.For(t)
			p.Visit(c.address)
			p.Press(c.button)
			p.SeeIn("dialog", c.want)
			inspect(t, p, true)

			p.Type(browser.Escape)
			p.Until(`!document.querySelector("dialog") && document.activeElement.matches("button")`)
		})
	}
}

func TestStates(t *testing.T) {
	b := browser.Start(t)
	refuse := func(status int) func(*state) {
		return func(s *state) { s.refusal = &wire.Error{Status: status, Message: "cannot connect to node1"} }
	}
	setStatus := func(status wire.Status) func(*state) { return func(s *state) { s.views["status"] = status } }

	for _, c := range []struct {
		name, want string
		change     func(*state)
	}{
		{"loading", "Loading", func(s *state) { clear(s.views) }},
		{"failed", "cannot connect to node1", refuse(http.StatusBadGateway)},
		{"signed out", "needs a new link", refuse(http.StatusUnauthorized)},
		{"no swarm", "run shoal swarm init", setStatus(wire.Status{Host: "a", Unavailable: "run `shoal swarm init`"})},
		{"no leader", "no leader since 09:10", setStatus(wire.Status{NoLeaderSince: ago(5)})},
		{"removed", "Not found no such service", func(s *state) {
			s.errors = map[string]wire.Error{"service/a": {Status: http.StatusNotFound, Message: "no such service"}}
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			server := serve(t, typical.state())
			server.update(c.change)
			p := b.Open(t, server.url+"#/service/a", browser.Options{})
			p.See(c.want)
			p.Until("document.getAnimations().length === 0") // the outline fades in
			inspect(t, p, false)
		})
	}
}

// TestCost measures CPU time, which a busy machine inflates, so only a full run has it.
func TestCost(t *testing.T) {
	if !testsize.IsFull() {
		t.Skip("run make test-long")
	}

	swarm := inventory{nodes: 10, services: 100, others: 10}
	server := serve(t, swarm.state())
	p := browser.Start(t).Open(t, server.url, browser.Options{})
	p.Until(`document.querySelectorAll(".sparkline").length === 100`)

	redraws := list(15, func(round int) time.Duration {
		overview := swarm.overview()
		overview.Problems, overview.MoreProblems = nil, 100+round
		for id, s := range overview.Services {
			s.Load = load(float64(round), float64(round)*1e8)
			overview.Services[id] = s
		}

		return p.MeasureCPU(func() {
			server.update(func(s *state) { s.views["overview"] = overview })
			p.SeeIn("h1", fmt.Sprint(100+round, " problems"))
		})
	})

	loads := list(5, func(int) time.Duration {
		p.Load(server.url)
		p.SeeIn("h1", "problems need attention")
		took, _ := time.ParseDuration(p.Eval(`performance.now().toFixed() + "ms"`))
		return took
	})

	slices.Sort(redraws)
	t.Logf("CPU time to redraw 100 changed services: %v; time to first content: %v", redraws, loads)
	if median := redraws[len(redraws)/2]; median > 60*time.Millisecond {
		t.Errorf("a redraw takes %v of CPU time, want at most 60 ms", median)
	}
}

// TestPictures makes the pictures of the manual.
func TestPictures(t *testing.T) {
	dir := os.Getenv("SHOAL_PICTURES")
	if dir == "" {
		t.Skip("run make screenshots")
	}

	p := browser.Start(t).Open(t, serve(t, typical.state()).url, browser.Options{})
	p.Until(`document.querySelector(".sparkline")`)
	p.Screenshot(filepath.Join(dir, "overview.png"), 860)

	p.Visit("#/sites")
	p.See("120/s")
	p.Screenshot(filepath.Join(dir, "sites.png"), 600)

	p.Visit("#/volumes")
	p.See("Received")
	p.Screenshot(filepath.Join(dir, "volumes.png"), 600)

	p.Visit("#/service/shop_web")
	p.See("1,110", "b07e22", "canaries 10/s")
	p.Screenshot(filepath.Join(dir, "canary.png"), 870)

	p.Visit("#/edit/shop")
	p.Fill("shop.yaml", strings.NewReplacer("3.4", "3.5", ": 2s", ": 8s").Replace(composeFile))
	p.Press("Show changes")
	p.See("Deploy this change")
	p.Screenshot(filepath.Join(dir, "edit.png"), 720)

	p.Use(browser.Options{Dark: true})
	p.Visit("#/service/shop_api")
	p.See("ran out of memory", "upstream timed out")
	p.Screenshot(filepath.Join(dir, "service.png"), 900)

	p.Visit(`#/logs?q=stack:shop+"timed out"`)
	p.See("150 lines")
	p.Screenshot(filepath.Join(dir, "logs.png"), 700)
}
