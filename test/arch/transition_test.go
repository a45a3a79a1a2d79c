package arch_test

import (
	"go/ast"
	"go/types"
	"slices"
	"testing"
)

// updateFields are the fields of a service that only package transition may write.
var updateFields = []string{"PreviousSpec", "HookWait", "Canary", "UpdateStatus"}

// otherWrites lists the assignments that name such a field, and are no transition. The syntax alone cannot tell.
var otherWrites = map[string][]string{
	// The store copies the state that a transition has written.
	"internal/cluster/records.go": {"s.UpdateStatus", "s.HookWait", "s.Canary"},
	// These prepare a copy for a client.
	"internal/control/defaults.go":        {"s.PreviousSpec"},
	"internal/control/visible/records.go": {"s.PreviousSpec", "shown.PreviousSpec"},
	// These are fields of other types.
	"internal/control/canaryscore/canaryscore.go":  {"round.Canary"},
	"internal/control/reconcile/service/canary.go": {"t.Canary"},
	"internal/node/scheduler.go":                   {"e.Canary"},
}

// TestOnlyTransitionWritesTheUpdateState checks the packages that can store a record.
func TestOnlyTransitionWritesTheUpdateState(t *testing.T) {
	canStore := map[string]bool{"internal/cluster": true}
	for _, s := range productSources(t) {
		if slices.Contains(s.imports(t), module+"/internal/cluster/store") {
			canStore[s.pkg] = true
		}
	}

	seen := map[string]bool{}
	for _, s := range productSources(t) {
		if !canStore[s.pkg] || s.pkg == "internal/control/transition" {
			continue
		}

		for _, target := range listUpdateWrites(s.file) {
			text := types.ExprString(target)
			seen[s.name+": "+text] = true
			if !slices.Contains(otherWrites[s.name], text) {
				t.Errorf("%s writes %s: use or add a function of package transition", s.set.Position(target.Pos()), text)
			}
		}
	}

	for name, texts := range otherWrites {
		for _, text := range texts {
			if !seen[name+": "+text] {
				t.Errorf("%s does not write %s: remove it from otherWrites", name, text)
			}
		}
	}
}

// listUpdateWrites returns the targets of assignments that are or lie within an update field, and those fields in the
// literals of services.
func listUpdateWrites(file *ast.File) (targets []ast.Expr) {
	for node := range ast.Preorder(file) {
		switch n := node.(type) {
		case *ast.AssignStmt:
			targets = append(targets, n.Lhs...)
		case *ast.IncDecStmt:
			targets = append(targets, n.X)
		case *ast.CompositeLit:
			if name := types.ExprString(n.Type); name == "cluster.Service" || name == "swarm.Service" {
				targets = append(targets, listKeys(n)...)
			}
		}
	}
	return slices.DeleteFunc(targets, func(e ast.Expr) bool { return !namesUpdateField(e) })
}

func listKeys(literal *ast.CompositeLit) (keys []ast.Expr) {
	for _, element := range literal.Elts {
		if pair, ok := element.(*ast.KeyValueExpr); ok {
			keys = append(keys, pair.Key)
		}
	}
	return keys
}

func namesUpdateField(e ast.Expr) bool {
	switch e := e.(type) {
	case *ast.Ident:
		return slices.Contains(updateFields, e.Name)
	case *ast.SelectorExpr:
		return namesUpdateField(e.Sel) || namesUpdateField(e.X)
	case *ast.IndexExpr:
		return namesUpdateField(e.X)
	case *ast.StarExpr:
		return namesUpdateField(e.X)
	}
	return false
}
