package check

import (
	"go/ast"
	"go/parser"
	"go/token"
	"strconv"
	"testing"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestJudge(t *testing.T) {
	for _, c := range []struct {
		caller Caller
		code   shoalapi.FindingCode
		allow  string
		want   shoalapi.Severity
	}{
		{Caller{IsDockerCommand: true}, ReplacedVolume, "new-paths", warning},
		{Caller{IsDockerCommand: true, TakesQuestions: true}, ReplacedVolume, "new-paths", question},
		{Caller{}, OtherData, "data", warning},
		{Caller{TakesQuestions: true}, OtherData, "data", question},
		{Caller{TakesQuestions: true}, ReplacedVolume, "new-paths", refusal},
		{Caller{IsDockerCommand: true}, HarmsProtected, "", refusal},
		{Caller{IsProtected: true, Allow: []string{"new-paths"}}, OtherData, "data", refusal},
		{Caller{IsProtected: true, Allow: []string{"data"}}, ReplacedVolume, "new-paths", warning},
		{Caller{IsProtected: true, Allow: shoalapi.DestructiveKinds}, LeftoverWriter, "", refusal},
		{Caller{IsProtected: true}, UntestedData, "data", question},
		{Caller{IsDockerCommand: true}, "unlisted", "", refusal},
	} {
		finding := shoalapi.PlanFinding{Code: c.code, Remedy: shoalapi.Remedy{Allow: c.allow}}
		if got := c.caller.Judge(finding).Severity; got != c.want {
			t.Errorf("%s for %+v: got %s, want %s", c.code, c.caller, got, c.want)
		}
	}
}

// A note without a row would otherwise refuse the first deploy that meets it.
func TestEachCodeHasARow(t *testing.T) {
	for _, name := range []string{"table.go", "deploycodes.go"} {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}

		for node := range ast.Preorder(file) {
			spec, isValue := node.(*ast.ValueSpec)
			if !isValue || !spec.Names[0].IsExported() {
				continue
			}

			value, _ := strconv.Unquote(spec.Values[0].(*ast.BasicLit).Value)
			if _, isListed := table[code(value)]; !isListed {
				t.Errorf("got no row for %s, want one", spec.Names[0])
			}
		}
	}
}
