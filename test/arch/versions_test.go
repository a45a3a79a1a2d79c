package arch_test

import (
	"go/ast"
	"go/types"
	"regexp"
	"slices"
	"testing"
)

// volumePackages work below the folder that has the volumes and their copies.
var volumePackages = []string{"internal/engine/volume", "internal/volume/keeper", "internal/volume/treecopy"}

// deletingCall matches the functions that delete files, and the methods with which the store deletes a volume.
var deletingCall = regexp.MustCompile(
	`^(os|onefs|durable|unix|syscall)\.(Remove|RemoveAll|Unlink|Unlinkat|Rmdir)$|` +
		`(^s|[sS]tore|Store\(\))\.(Discard|Remove|RemoveMarked|Prune|removeIfUnused|removeLocked|deleteDir)$`)

// mayDelete lists the functions that may use a deletingCall, by file.
var mayDelete = map[string][]string{
	// The one function for versions of a volume, and the one for indexes.
	"internal/volume/keeper/versions.go": {"deleteVersion", "removeScratch"},
	"internal/engine/volume/stamp.go":    {"Discard"},

	// A user removes a volume, its container, or the preview that it was created for.
	"internal/engine/volume/volume.go":   {"Remove", "Prune", "removeIfUnused", "removeLocked", "deleteDir", "createDir"},
	"internal/engine/volume/removal.go":  {"removeLeftover"},
	"internal/engine/volume/marks.go":    {"RemoveMarked"},
	"internal/engine/volume/mounts.go":   {"Release", "BindSubpath"},
	"internal/volume/keeper/previews.go": {"checkMark", "findUnrecorded"},

	// These delete what they have just created, or a note.
	"internal/engine/volume/populate.go": {"seed"},
	"internal/engine/volume/datadisk.go": {"ForgetDisk"},

	// A copy that receives other data deletes its own files, its journal and its indexes.
	"internal/volume/treecopy/copy.go":   {"Replace", "Rollback", "applyJournalFile"},
	"internal/volume/treecopy/root.go":   {"removeAll"},
	"internal/volume/treecopy/source.go": {"removeIndexes"},
}

// TestOnlyOneFunctionDeletesVersions checks the volumePackages, and the files that know where the copies are.
func TestOnlyOneFunctionDeletesVersions(t *testing.T) {
	seen := map[string]bool{}
	for _, s := range productSources(t) {
		if !slices.Contains(volumePackages, s.pkg) && !namesCopies(s.file) {
			continue
		}

		for _, decl := range s.file.Decls {
			fn, isFunc := decl.(*ast.FuncDecl)
			for _, call := range listDeletions(decl) {
				if isFunc && slices.Contains(mayDelete[s.name], fn.Name.Name) {
					seen[s.name+": "+fn.Name.Name] = true
					continue
				}
				t.Errorf("%s uses %s: describe the version, and call the keeper's deleteVersion",
					s.set.Position(call.Pos()), types.ExprString(call))
			}
		}
	}

	for name, functions := range mayDelete {
		for _, function := range functions {
			if !seen[name+": "+function] {
				t.Errorf("%s of %s deletes nothing: remove it from mayDelete", function, name)
			}
		}
	}
}

func listDeletions(decl ast.Decl) (calls []ast.Expr) {
	for node := range ast.Preorder(decl) {
		if selector, ok := node.(*ast.SelectorExpr); ok && deletingCall.MatchString(types.ExprString(selector)) {
			calls = append(calls, selector)
		}
	}
	return calls
}

func namesCopies(file *ast.File) bool {
	for node := range ast.Preorder(file) {
		if name, ok := node.(*ast.Ident); ok && (name.Name == "CopiesDir" || name.Name == "VolumeStore") {
			return true
		}
	}
	return false
}
