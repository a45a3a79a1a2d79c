package shoal_test

import (
	"go/ast"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

const (
	maxUnbrokenLines = 30 // of a function without a blank line
	maxFieldsPerLine = 3
	maxColumns       = 120
	maxWideShare     = 0.005 // some strings and URLs cannot be broken
)

func productSources(t *testing.T) []source {
	t.Helper()
	return slices.DeleteFunc(sources(t), func(s source) bool { return s.test })
}

func readLines(t *testing.T, name string) []string {
	t.Helper()
	data, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}

	return strings.Split(string(data), "\n")
}

func (s source) line(pos token.Pos) int { return s.set.Position(pos).Line }

func TestLongFunctionsHaveParagraphs(t *testing.T) {
	for _, s := range productSources(t) {
		lines := readLines(t, s.name)
		for _, decl := range s.file.Decls {
			fn, ok := decl.(*ast.FuncDecl)
			if !ok {
				continue
			}

			text := lines[s.line(fn.Pos())-1 : s.line(fn.End())]
			if len(text) > maxUnbrokenLines && !slices.Contains(text, "") {
				t.Errorf("%s: separate the steps of %s with blank lines", s.set.Position(fn.Pos()), fn.Name)
			}
		}
	}
}

func TestConditionsDoNotAssign(t *testing.T) {
	for _, s := range productSources(t) {
		for node := range ast.Preorder(s.file) {
			var first ast.Stmt
			switch node := node.(type) {
			case *ast.IfStmt:
				first = node.Init
			case *ast.SwitchStmt:
				first = node.Init
			}

			if assign, ok := first.(*ast.AssignStmt); ok && assign.Tok != token.DEFINE {
				t.Errorf("%s: move the assignment to a line of its own", s.set.Position(assign.Pos()))
			}
		}
	}
}

func TestStructLiteralsAreNotPacked(t *testing.T) {
	for _, s := range productSources(t) {
		for node := range ast.Preorder(s.file) {
			literal, ok := node.(*ast.CompositeLit)
			if !ok {
				continue
			}

			for line, count := range s.countFieldsByLine(literal) {
				if count > maxFieldsPerLine {
					t.Errorf("%s:%d: put each of the %d fields on a line of its own", s.name, line, count)
				}
			}
		}
	}
}

func (s source) countFieldsByLine(literal *ast.CompositeLit) map[int]int {
	if _, isMap := literal.Type.(*ast.MapType); isMap {
		return nil
	}

	counts := map[int]int{}
	for _, element := range literal.Elts {
		if pair, ok := element.(*ast.KeyValueExpr); ok {
			if field, ok := pair.Key.(*ast.Ident); ok {
				counts[s.line(field.Pos())]++
			}
		}
	}

	return counts
}

func TestFewLinesAreWide(t *testing.T) {
	total, wide := 0, 0
	for _, s := range productSources(t) {
		for i, line := range readLines(t, s.name) {
			total++
			if utf8.RuneCountInString(strings.ReplaceAll(line, "\t", "    ")) > maxColumns {
				wide++
				t.Logf("%s:%d", s.name, i+1)
			}
		}
	}

	if float64(wide) >= maxWideShare*float64(total) {
		t.Errorf("%d of %d lines are over %d columns wide", wide, total, maxColumns)
	}
}

var (
	relativeLink = regexp.MustCompile(`\]\(([^):#]+)[#)]`)
	sourcePath   = regexp.MustCompile("`((?:internal|cmd|lab|bench/cmd|compat|docs)/[\\w./-]+)`")
)

func TestDocsNameFilesThatExist(t *testing.T) {
	for _, page := range files(t) {
		if filepath.Ext(page) != ".md" {
			continue
		}

		for i, line := range readLines(t, page) {
			var paths []string
			for _, match := range relativeLink.FindAllStringSubmatch(line, -1) {
				paths = append(paths, filepath.Join(filepath.Dir(page), match[1]))
			}
			for _, match := range sourcePath.FindAllStringSubmatch(line, -1) {
				paths = append(paths, match[1])
			}

			for _, name := range paths {
				if _, err := os.Stat(name); err != nil {
					t.Errorf("%s:%d: %v", page, i+1, err)
				}
			}
		}
	}
}
