package arch_test

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	maxUnbrokenLines = 30 // of a function without a blank line
	maxFieldsPerLine = 3
)

func productSources(t *testing.T) []source {
	t.Helper()
	return slices.DeleteFunc(sources(t), func(s source) bool { return s.test })
}

func readLines(t *testing.T, name string) []string {
	t.Helper()
	enterRoot(t)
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

var (
	relativeLink = regexp.MustCompile(`\]\(([^):#]*)(?:#([^)]*))?\)`) // its file and its anchor; either may be empty
	sourcePath   = regexp.MustCompile("`((?:internal|cmd|lab|bench/cmd|compat|docs|test|examples)/[\\w./-]+)`")
	heading      = regexp.MustCompile(`^#{1,6} +(.*)`)
	notInAnchor  = regexp.MustCompile(`\]\([^)]*\)|[^\pL\pN _-]`) // a link's target, and punctuation
)

func pages(t *testing.T) []string {
	t.Helper()
	return slices.DeleteFunc(files(t), func(name string) bool { return filepath.Ext(name) != ".md" })
}

// listAnchors returns the anchors that GitHub gives to the headings among a page's lines.
func listAnchors(lines []string) []string {
	var anchors []string
	seen := map[string]int{}
	inCode := false
	for _, line := range lines {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			inCode = !inCode
		}

		match := heading.FindStringSubmatch(line)
		if match == nil || inCode {
			continue
		}

		name := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(match[1]), ""), " ", "-")
		if repeats := seen[name]; repeats > 0 {
			anchors = append(anchors, fmt.Sprintf("%s-%d", name, repeats))
		} else {
			anchors = append(anchors, name)
		}
		seen[name]++
	}

	return anchors
}

func TestListAnchors(t *testing.T) {
	got := listAnchors([]string{
		"# Coming from 0.1.0", "## The swarm's `up-to-date` [log](a.md)", "```sh", "# a comment", "```",
		"## Limits", "### Limits", "#hash",
	})
	want := []string{"coming-from-010", "the-swarms-up-to-date-log", "limits", "limits-1"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestDocsNameFilesThatExist(t *testing.T) {
	anchors := map[string][]string{}
	for _, page := range pages(t) {
		anchors[page] = listAnchors(readLines(t, page))
	}

	for _, page := range pages(t) {
		for i, line := range readLines(t, page) {
			check := func(name, anchor string) {
				known, isPage := anchors[name]
				if _, err := os.Stat(name); err != nil {
					t.Errorf("%s:%d: %v", page, i+1, err)
				} else if isPage && anchor != "" && !slices.Contains(known, anchor) {
					t.Errorf("%s:%d: %s has no heading for #%s, only for %q", page, i+1, name, anchor, known)
				}
			}

			for _, match := range relativeLink.FindAllStringSubmatch(line, -1) {
				file := cmp.Or(match[1], filepath.Base(page))
				check(filepath.Join(filepath.Dir(page), file), match[2])
			}
			for _, match := range sourcePath.FindAllStringSubmatch(line, -1) {
				check(match[1], "")
			}
		}
	}
}
