package web_test

import (
	"net/netip"
	"testing"

	"shoal.dev/shoal/internal/api/console/wire"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/lab/browser"
)

// addStackViews adds the views that the dialogs of a stack's page fetch.
func addStackViews(views map[string]any, change wire.Change) map[string]any {
	var values shoalapi.Variables
	values.Variables = []cluster.Variable{
		{VariableID: cluster.VariableID{File: cluster.DotEnv, Name: "SITE"}, Value: "shop.example.org"},
	}

	views["values"] = values
	views["changes"] = wire.RevisionChanges{Previous: 11, Changes: []wire.Change{change}}
	views["deploy-key"] = shoalapi.DeployKey{PublicKey: "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5 shop"}
	views["build-log"] = shoalapi.FollowLog{Text: "\x1b[1m[2/3]\x1b[0m COPY . .\n[3/3] RUN make\n"}
	return views
}

func (v inventory) locks() (view wire.Locks) {
	if v.services == 0 {
		return view
	}

	add := func(address string, class cluster.LockClass, state shoalapi.LockState, exceptions ...string) {
		lock := shoalapi.Lock{Address: address, Class: string(class), Stack: "shop", State: state,
			Exceptions: exceptions}
		lock.Service = v.service(0).Name
		view.Locks = append(view.Locks, wire.LockRow{Lock: lock, NeedsAdmin: class == cluster.LockAddress})
	}
	add("5432/tcp", cluster.LockAddress, shoalapi.LockLive)
	add("old.example.org"+v.suffix, cluster.LockLogin, shoalapi.LockKept)
	add("shop.example.org/admin", cluster.LockLogin, shoalapi.LockLive, "shop.example.org/admin/hooks")
	add("shop.example.org/metrics", cluster.LockNetwork, shoalapi.LockBlocking)
	add("tools.example.org", "", shoalapi.LockUnlocked)
	add("tools.example.org", cluster.LockLogin, shoalapi.LockLive)
	return view
}

func (v inventory) variable(i int) wire.VariableRow {
	id := cluster.VariableID{File: cluster.DotEnv, Name: v.name(i, "CARD_TIMEOUT", "MAIL_PASSWORD", "SITE")}
	return wire.VariableRow{VariableID: id, ChangedBy: "anna", ChangedAt: ago(90 + 2000*i)}
}

func testLosses(t *testing.T, s *fakeServer, p *browser.Page) {
	s.update(func(st *state) {
		loss := func(allow, text string, severity shoalapi.Severity) shoalapi.PlanFinding {
			return shoalapi.PlanFinding{Severity: severity, Text: text, Remedy: shoalapi.Remedy{Allow: allow}}
		}
		st.preview.Findings = []shoalapi.PlanFinding{
			loss(shoalapi.AllowRoutes, "shop.example.org disappears", shoalapi.SeverityQuestion),
			loss(shoalapi.AllowData, "/data gets another volume", shoalapi.SeverityRefusal),
			loss(shoalapi.AllowSecrets, "the key changes", shoalapi.SeverityWarning),
		}
	})

	p.Visit("#/stack/shop")
	p.Press("Roll back to revision 11", "Allow this change to the routes")
	p.Audit()
	p.Until(`document.querySelector("dialog .primary").ariaDisabled === "true"`)
	p.Press("Allow this change to the data", "Roll back")
	p.Until(noDialog)
	wantApplied(t, s, wire.Input{Target: "shop", Basis: "first", Revision: 11, Allow: []string{"routes", "data"}})

	// In the editor, a new plan asks again.
	p.Press("Edit", "Show changes", "Allow this change to the routes", "Allow this change to the data")
	p.Until(`document.querySelector(".review .end button").ariaDisabled === "false"`)
	p.Press("Show changes")
	p.Until(`document.querySelector(".review .end button")?.ariaDisabled === "true"`)
}

func testLocks(t *testing.T, s *fakeServer, p *browser.Page) {
	s.update(func(st *state) {
		remedy := shoalapi.Remedy{Allow: shoalapi.UnlockPrefix + "shop.example.org/admin"}
		st.preview.Findings = []shoalapi.PlanFinding{{Severity: shoalapi.SeverityRefusal, Text: "no login",
			Remedy: remedy}}
	})

	p.Visit("#/stack/shop")
	p.See("except shop.example.org/admin/hooks", "missing, so 503", "unlocked for the next change", "Requires an admin")
	p.Press("Unlock shop.example.org/admin")
	p.SeeIn("dialog", "Its check stays for now")
	p.Audit()
	p.Press("Unlock")
	p.Until(noDialog)
	p.Press("Undo unlock of tools.example.org", "Undo unlock")
	p.Until(noDialog)

	p.Press("Roll back to revision 11")
	p.SeeIn("dialog", "no login")
	p.Until(`document.querySelector("dialog .primary").ariaDisabled === "true"`)
	p.Press("Unlock shop.example.org/admin", "Roll back")
	p.Until(noDialog)
	wantApplied(t, s,
		wire.Input{Target: "shop", Address: "shop.example.org/admin"},
		wire.Input{Target: "shop", Address: "tools.example.org"},
		wire.Input{Target: "shop", Basis: "first", Revision: 11, Allow: []string{"unlock:shop.example.org/admin"}})

	p.Visit("#/stacks")
	p.See("Locks of removed stacks")
}

func testGeneratedVariable(t *testing.T, s *fakeServer, p *browser.Page) {
	p.Visit("#/stack/shop")
	p.Press("Add a variable", "Generate Value")
	p.Fill("Name", "MAIL_PASSWORD")
	p.SeeIn("dialog", "already exists")
	p.Fill("Name", "KEY")
	p.Press("Add")
	p.Until(noDialog)

	if got := s.current().applied[0].Variables.Set; len(got) != 1 || len(got["KEY"]) != 64 {
		t.Errorf("got %q, want KEY with 64 digits", got)
	}
}

func testRefusedCommit(t *testing.T, s *fakeServer, p *browser.Page) {
	s.update(func(st *state) {
		follow := typical.follow()
		follow.Attempts[0].NeedsAllow = []string{"routes"}
		st.views["stack"] = wire.Stack{Name: "shop", Follow: follow, Can: allActions}
	})

	p.Visit("#/stack/shop")
	p.Press("Deploy anyway")
	p.SeeIn("dialog", "for this commit only")
	p.Press("Deploy anyway")
	p.Until(noDialog)
	wantApplied(t, s, wire.Input{Target: "shop", Allow: []string{"routes"}, Commit: typical.commit(0).ID})
}

func testCommitStatus(t *testing.T, s *fakeServer, p *browser.Page) {
	p.Visit("#/stack/shop")
	p.Press("Git settings")
	p.Fill("Compose files or folder", "a.yaml, b.yaml")
	p.Type("\tGitH")
	p.Fill("API token", "sesame")
	p.Press("Save and deploy")
	p.Until(noDialog)

	want := *typical.follow().Spec
	want.Files, want.Report = []string{"a.yaml", "b.yaml"}, cluster.GitHub
	wantApplied(t, s, wire.Input{Target: "shop", Git: want, ReportToken: "sesame"})
}

func testRestore(t *testing.T, s *fakeServer, p *browser.Page) {
	setPlan := func(uncovered ...string) {
		s.update(func(st *state) {
			st.preview.Restore = &wire.RestorePreview{
				Volumes:   []shoalapi.RestoredVolume{{Name: "shop_dump", At: ago(15), KeptAs: "shop_dump@1"}},
				Uncovered: uncovered,
				NextSteps: []string{"Load the dump."},
			}
		})
	}
	confirm := func(verb string) {
		p.Until(`document.querySelector("dialog .danger")?.ariaDisabled === "false"`)
		p.Press(verb)
		p.SeeIn("dialog", "Load the dump.")
		p.Press("Close")
		p.Until(noDialog)
	}

	setPlan("shop_data")
	p.Visit("#/stack/shop")
	p.Press("Roll back with data to checkpoint-k3x9q")
	p.SeeIn("dialog", "2026-12-18 10:00:00", "shop_dump@1", "not in the restore point")
	p.Until(`document.querySelector("dialog .danger").ariaDisabled === "true"`)
	p.Audit()

	setPlan()
	p.Eval(`document.querySelector("dialog select").focus()`)
	p.Type("S")
	confirm("Roll back with data")

	p.Press("Restore from backups")
	p.Fill("Backup repository", "offsite")
	p.Eval(`document.querySelector("dialog [name=time]").value = "2026-12-18T10:15"`)
	p.Press("Show the plan")
	confirm("Restore")

	none, point := []string{}, shoalapi.BackupPoint{At: now, From: "offsite"}
	wantApplied(t, s,
		wire.Input{
			Target:       "shop",
			Basis:        "first",
			RestorePoint: "checkpoint-k3x9q",
			Keep:         none,
			Empty:        []string{"shop_data"},
		},
		wire.Input{Target: "shop", Basis: "first", Point: point, Keep: none, Empty: none})

	s.update(func(st *state) {
		stack := typical.stack()
		stack.Revisions[0].State = cluster.RevisionLive
		stack.Unmigrated, stack.Reminders = []string{"shop_data"}, []string{"Git deployments are paused."}
		st.views["stack"] = stack
	})
	p.See("not migrated", "Git deployments are paused.")
}

func testMaintenance(t *testing.T, s *fakeServer, p *browser.Page) {
	setMaintenance := func(isOn bool) {
		s.update(func(st *state) {
			stack := typical.stack()
			stack.Maintenance = &shoalapi.StackMaintenance{IsOn: isOn, Since: ago(5), By: "anna", HasOwnPage: true}
			stack.Maintenance.Allow = []netip.Prefix{netip.MustParsePrefix("192.0.2.7/32")}
			st.views["stack"] = stack
		})
	}

	p.Visit("#/stack/shop")
	p.Press("Start maintenance of shop")
	p.Eval(`document.querySelector("dialog select").focus()`)
	p.Type("A n")
	p.Fill("HTML", "Back soon")
	p.Press("Start maintenance")
	p.Until(noDialog)

	setMaintenance(true)
	p.See("In maintenance", "by anna", "Clients at 192.0.2.7 get through")
	p.Press("End maintenance of shop", "End maintenance")
	p.Until(noDialog)

	// The next one begins with the settings of the last.
	setMaintenance(false)
	p.Press("Start maintenance of shop", "Start maintenance")
	p.Until(noDialog)
	wantApplied(t, s, wire.Input{Target: "shop", Page: new("Back soon")}, wire.Input{Target: "shop"},
		wire.Input{Target: "shop", Addresses: "192.0.2.7"})
}

func testEditorCaveats(_ *testing.T, _ *fakeServer, p *browser.Page) {
	p.Visit("#/edit/shop")
	p.See("The next push undoes your edit", "These are the files of revision 12, which failed: service shop_api")
	p.Press("Edit revision 11, the last that was live")
	p.Until(`location.hash === "#/edit/shop?revision=11"`)
}

func testMissingValues(t *testing.T, s *fakeServer, p *browser.Page) {
	s.update(func(st *state) {
		stack := typical.stack()
		stack.Unstored = []cluster.VariableID{{File: "api.env", Name: "KEY"}}
		st.views["stack"] = stack
	})

	p.Visit("#/stack/shop")
	p.Until(`document.querySelector("a[href='http://192.0.2.11:8080']") !== null`)
	p.Press("Change SITE")
	p.SeeIn("dialog", "took KEY (api.env) from the computer that ran it")
	p.Audit()
	p.Press("Import the missing variables")
	p.Fill("Content", "KEY=1")
	p.Press("Import")
	p.Until(noDialog)
	wantApplied(t, s, wire.Input{
		Target:    "shop",
		Basis:     "first",
		Data:      "KEY=1",
		Variables: cluster.VariableChange{File: "api.env"},
	})
}

func testDrainingNode(_ *testing.T, s *fakeServer, p *browser.Page) {
	node := typical.node(0)
	node.Availability, node.Drain = "drain", "draining"
	volume := wire.VolumeRow{Services: []string{"shop_db"}}
	volume.ID, volume.Name, volume.HomeID = "data", "shop_data", node.ID
	s.update(func(st *state) {
		*st = empty.state()
		st.views["overview"] = wire.Overview{Nodes: map[string]wire.NodeRow{node.ID: node}}
		st.views["node"] = wire.Node{NodeRow: node}
		st.views["volumes"] = wire.Volumes{Volumes: map[string]wire.VolumeRow{volume.ID: volume}}
	})

	p.Load(s.url)
	p.See("A node is draining")
	p.Press("node1")
	p.See("Do not switch it off yet", "shop_data", "shop_db")
	p.Audit()
}

func testRemedies(t *testing.T, s *fakeServer, p *browser.Page) {
	setFinding := func(severity shoalapi.Severity, text string, action shoalapi.RemedyAction) {
		remedy := shoalapi.Remedy{Action: action, Targets: []string{"shop"}, Text: "run a command"}
		s.update(func(st *state) {
			st.preview.Findings = []shoalapi.PlanFinding{{Severity: severity, Text: text, Remedy: remedy}}
		})
	}

	setFinding(shoalapi.SeverityRefusal, "stack shop is protected", shoalapi.ActionUnprotect)
	p.Visit("#/stack/shop")
	p.Press("Roll back to revision 11")
	p.SeeIn("dialog", "stack shop is protected")
	p.SeeNo("Run a command")
	p.Until(`document.querySelector("dialog .primary").ariaDisabled === "true"`)
	p.Audit()

	// A remedy plans again.
	setFinding(shoalapi.SeverityWarning, "shop_old is kept", shoalapi.ActionPrune)
	p.Press("Unprotect shop")
	p.SeeIn("dialog", "shop_old is kept")

	p.Press("Cancel", "Edit", "Show changes", "Remove these services", "Deploy this change")
	p.See("Deploys")
	wantApplied(t, s, wire.Input{Target: "shop"}, wire.Input{
		Target:      "shop",
		Basis:       "first",
		Revision:    12,
		Prune:       true,
		Files:       []wire.File{{Name: "shop.yaml", Text: composeFile}},
		Attachments: []wire.File{},
	})
}

func testOperations(t *testing.T, s *fakeServer, p *browser.Page) {
	p.Visit("#/stack/shop")
	p.Press("Stop shop", "Stop")
	p.SeeMessage("Applied stop-stack")

	kept := shoalapi.Remedy{Action: shoalapi.ActionRemoveSecret, Targets: []string{"shop_key"}}
	s.update(func(st *state) {
		stack := typical.stack()
		for id, service := range stack.Services {
			service.IsStopped, service.State = true, "stopped"
			stack.Services[id] = service
		}
		stack.Operations = []wire.Operation{
			{Action: cluster.OperationStart, CreatedAt: ago(6), HasFailed: true, Failure: "timed out after 5m0s"},
		}

		st.views["stack"] = stack
		st.preview.Findings = []shoalapi.PlanFinding{
			{Severity: shoalapi.SeverityNote, Text: "Keeping secret shop_key", Remedy: kept},
		}
	})
	p.See("Start failed", "timed out after 5m0s")
	p.SeeNo("Restart")
	p.Press("Start shop", "Start")
	p.SeeMessage("Applied start-stack")

	// What a removal keeps can be deleted only afterwards.
	p.Press("Remove shop")
	p.SeeIn("dialog", "Keeping secret shop_key")
	p.SeeNo("Delete secret")
	p.Press("Remove")
	p.See("Kept from shop")
	p.Audit()
	p.Press("Delete secret shop_key", "Delete")
	p.SeeMessage("Applied remove-secret")
	p.SeeNo("Kept from shop")

	shop := wire.Input{Target: "shop", Basis: "first"}
	wantApplied(t, s, shop, shop, shop, wire.Input{Target: "shop_key", Basis: "first"})
}
