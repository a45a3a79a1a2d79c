package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/build/constraint"
	"go/parser"
	"go/token"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// pkg is a package that has tests.
type pkg struct {
	dir        string // below the root
	base       string // the last part of its import path, after which go test names its program
	namesakes  int    // see countNamesakes
	tests      []string
	noRace     []string // those of tests that a race build leaves out
	concurrent bool     // the package or its tests start goroutines or guard against them
}

// listPackages returns the packages below the working directory that have tests.
func listPackages(ctx context.Context) ([]pkg, error) {
	root, err := os.Getwd()
	if err != nil {
		return nil, err
	}

	const fields = "-json=Dir,ImportPath,GoFiles,TestGoFiles,XTestGoFiles"
	out, err := command(ctx, "go", "list", "-e", "-find", fields, "./...").Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}

	var all []pkg
	for d := json.NewDecoder(bytes.NewReader(out)); ; {
		var listed struct {
			Dir, ImportPath                    string
			GoFiles, TestGoFiles, XTestGoFiles []string
		}
		if err := d.Decode(&listed); errors.Is(err, io.EOF) {
			countNamesakes(all)
			return all, nil
		} else if err != nil {
			return nil, fmt.Errorf("go list: %w", err)
		}

		dir, err := filepath.Rel(root, listed.Dir)
		if err != nil {
			return nil, err
		}

		p, err := readPackage(dir, slices.Concat(listed.GoFiles, listed.TestGoFiles, listed.XTestGoFiles))
		if err != nil {
			return nil, err
		}

		if len(p.tests) > 0 {
			p.base = path.Base(listed.ImportPath)
			all = append(all, p)
		}
	}
}

// countNamesakes numbers the packages that have the same base, so that their programs get different directories. Those
// that need labs come first. One command then builds them all, and the first lab does not wait for a second command.
func countNamesakes(packages []pkg) {
	counts := map[string]int{}
	for _, labs := range []bool{true, false} {
		for i := range packages {
			if p := &packages[i]; needsLab(p.dir) == labs {
				p.namesakes = counts[p.base]
				counts[p.base]++
			}
		}
	}
}

func readPackage(dir string, files []string) (pkg, error) {
	p := pkg{dir: dir}
	for _, name := range files {
		const mode = parser.ParseComments | parser.SkipObjectResolution
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(dir, name), nil, mode)
		if err != nil {
			return pkg{}, err
		}

		p.concurrent = p.concurrent || isConcurrent(file)
		if !strings.HasSuffix(name, "_test.go") {
			continue
		}

		p.tests = append(p.tests, listTests(file)...)
		if excludedByRace(file) {
			p.noRace = append(p.noRace, listTests(file)...)
		}
	}

	return p, nil
}

func listTests(file *ast.File) []string {
	var names []string
	for _, d := range file.Decls {
		fn, ok := d.(*ast.FuncDecl)
		if !ok || fn.Recv != nil || fn.Name.Name == "TestMain" {
			continue
		}

		for _, prefix := range []string{"Test", "Fuzz", "Example"} {
			if strings.HasPrefix(fn.Name.Name, prefix) {
				names = append(names, fn.Name.Name)
			}
		}
	}

	return names
}

// concurrencyNames are the functions that start goroutines without a go statement, and the types that guard against
// them.
var concurrencyNames = []string{"Go", "AfterFunc", "Mutex", "RWMutex"}

func isConcurrent(file *ast.File) bool {
	for node := range ast.Preorder(file) {
		switch node := node.(type) {
		case *ast.GoStmt:
			return true
		case *ast.SelectorExpr:
			if slices.Contains(concurrencyNames, node.Sel.Name) {
				return true
			}
		}
	}

	return false
}

// excludedByRace reports whether the race tag excludes file from the build.
func excludedByRace(file *ast.File) bool {
	for _, g := range file.Comments {
		if g.Pos() > file.Package {
			break
		}

		for _, c := range g.List {
			if !constraint.IsGoBuild(c.Text) {
				continue
			}

			expr, err := constraint.Parse(c.Text)
			if err != nil {
				continue
			}

			with := expr.Eval(func(string) bool { return true })
			without := expr.Eval(func(tag string) bool { return tag != "race" })
			return without && !with
		}
	}

	return false
}
