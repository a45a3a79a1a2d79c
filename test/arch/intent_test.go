package arch_test

import (
	"go/ast"
	"slices"
	"strings"
	"testing"
)

// stateOwners names, for each field or method behind a service's intent, the packages or files that may use it besides
// the records and package intent. They carry that state out. Whoever only wants to know asks package intent.
var stateOwners = map[string][]string{
	"Sleep": {
		"internal/control/reconcile/idle", "internal/control/reconcile/service", "internal/control/reconcile/clock",
		// These compare the time of the last use with that of a backup or a replica.
		"internal/volume/homes/sleep.go", "internal/control/dispatch/sleep.go",
	},
	"IsAsleep":             {"internal/control/reconcile/idle"},
	"IsDormant":            {"internal/control/reconcile/idle", "internal/control/reconcile/service"},
	"IsStoppedForRestore":  {"internal/control/stack", "internal/control/reconcile/volume"},
	"IsDrainingForRestore": nil,
	"ActiveRestore": {
		"internal/control/stack", "internal/control/stack/restorepoint", "internal/control/reconcile/volume",
		"internal/control/reconcile/idle", "internal/control/reconcile/placement/disk.go",
		"internal/control/reconcile/service/restore.go", "internal/control/stack/readiness/ports.go",
	},
	"ActiveWriteCheck": {"internal/control/reconcile/volume", "internal/control/stack/readiness"},
	"WriteCheck": {"internal/control/stack/rollout", "internal/control/stack/executor",
		"internal/control/reconcile/clock"},
}

// sameNames lists the uses of those names on other types, as FILE: NAME. The syntax alone cannot tell.
var sameNames = []string{
	"internal/control/dispatch/sleep.go: IsAsleep",
	"internal/control/stack/inspect.go: Sleep",
	"internal/node/scheduler.go: Sleep",
}

// TestOnlyOwnersReadTheStateBehindAnIntent checks the packages that can get at a service's record.
func TestOnlyOwnersReadTheStateBehindAnIntent(t *testing.T) {
	hasRecords := map[string]bool{"internal/monitor/status": true}
	for _, s := range productSources(t) {
		if strings.HasPrefix(s.pkg, "internal/") && slices.Contains(s.imports(t), module+"/internal/cluster/store") {
			hasRecords[s.pkg] = true
		}
	}

	for _, s := range productSources(t) {
		if !hasRecords[s.pkg] {
			continue
		}

		for _, use := range listSelections(s.file) {
			name := use.Sel.Name
			owners, isState := stateOwners[name]
			isOwner := slices.Contains(owners, s.pkg) || slices.Contains(owners, s.name)
			if isState && !isOwner && !slices.Contains(sameNames, s.name+": "+name) {
				t.Errorf("%s uses %s: ask package intent, and add a column to its table if none fits",
					s.set.Position(use.Pos()), name)
			}
		}
	}
}

// listSelections returns the file's uses of fields and methods. It leaves out time.Sleep and the like.
func listSelections(file *ast.File) (uses []*ast.SelectorExpr) {
	for node := range ast.Preorder(file) {
		use, isSelector := node.(*ast.SelectorExpr)
		if !isSelector {
			continue
		}

		left, _ := use.X.(*ast.Ident)
		if left == nil || !slices.Contains([]string{"time", "wait", "cluster"}, left.Name) {
			uses = append(uses, use)
		}
	}
	return uses
}
