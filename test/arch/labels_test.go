package arch_test

import (
	"go/ast"
	"go/token"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

const labelsPage = "docs/reference/labels.md"

var (
	// labelName matches a label, or a prefix of labels, which ends with a dot.
	labelName = regexp.MustCompile(`^shoal\.[a-z][a-z0-9.-]*$`)
	// labelRow matches a row of the page. A last part in capitals is a placeholder, and leaves a prefix.
	labelRow = regexp.MustCompile("^\\| `(shoal\\.[a-z0-9.-]+)[A-Z]*` \\|")
)

// notLabels lists the strings of the code that only look like labels.
var notLabels = []string{
	"shoal.autoscale", "shoal.ipv4-address", "shoal.service", "shoal.slice",
	"shoal.behavior", "shoal.corrections", // package migrate removes these
}

func TestLabelsPageMatchesTheCode(t *testing.T) {
	var documented []string
	for _, line := range readLines(t, labelsPage) {
		if m := labelRow.FindStringSubmatch(line); m != nil {
			documented = append(documented, m[1])
		}
	}

	known := findLabels(t)
	for _, label := range slices.Sorted(maps.Keys(known)) {
		covers := func(row string) bool {
			return row == label || strings.HasSuffix(label, ".") && strings.HasPrefix(row, label)
		}
		if !slices.ContainsFunc(documented, covers) {
			t.Errorf("%s: %s has no row for the label %s: add it to cluster.LabelTable, and run go generate ./docs",
				known[label], labelsPage, label)
		}
	}

	for _, label := range documented {
		if _, ok := known[label]; !ok {
			t.Errorf("%s has a row for the label %s, which the code does not know", labelsPage, label)
		}
	}
}

// findLabels returns the labels that the programs spell out, each with one of its places.
func findLabels(t *testing.T) map[string]token.Position {
	t.Helper()
	programs := slices.DeleteFunc(productSources(t), func(s source) bool {
		// The page is generated from the table, so a row there does not show that any code reads the label.
		isTable := strings.HasPrefix(s.name, "internal/cluster/labeltable")
		return isTable || !fitsAny([]string{"cmd/*", "internal/*"}, s.pkg)
	})

	declared := map[string]ast.Expr{} // by package and name
	for _, s := range programs {
		for node := range ast.Preorder(s.file) {
			if spec, ok := node.(*ast.ValueSpec); ok && len(spec.Values) == 1 {
				declared[s.pkg+"."+spec.Names[0].Name] = spec.Values[0]
			}
		}
	}

	labels := map[string]token.Position{}
	for _, s := range programs {
		for node := range ast.Preorder(s.file) {
			text, ok := evalString(node, s.pkg, declared)
			if ok && labelName.MatchString(text) && !slices.Contains(notLabels, text) {
				labels[text] = s.set.Position(node.Pos())
			}
		}
	}

	return labels
}

// evalString returns the value of a string literal, of a name that pkg declares as one, or of a sum of these.
func evalString(node ast.Node, pkg string, declared map[string]ast.Expr) (string, bool) {
	switch node := node.(type) {
	case *ast.BasicLit:
		text, err := strconv.Unquote(node.Value)
		return text, err == nil
	case *ast.Ident:
		if literal, ok := declared[pkg+"."+node.Name].(*ast.BasicLit); ok {
			return evalString(literal, pkg, declared)
		}
	case *ast.BinaryExpr:
		left, leftOK := evalString(node.X, pkg, declared)
		right, rightOK := evalString(node.Y, pkg, declared)
		return left + right, node.Op == token.ADD && leftOK && rightOK
	}

	return "", false
}
