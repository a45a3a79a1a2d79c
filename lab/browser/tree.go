package browser

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/chromedp/cdproto/cdp"
)

// outlineRoles lists the roles by which a screen reader's user moves. Text and layout differ between Chromium versions.
var outlineRoles = []string{
	"banner", "navigation", "main", "region", "heading", "table", "link", "button", "checkbox", "textbox", "searchbox",
}

type treeNode struct {
	NodeID   string    `json:"nodeId"`
	ChildIDs []string  `json:"childIds"`
	Role     treeValue `json:"role"`
	Name     treeValue `json:"name"`
}

type treeValue struct {
	Value string `json:"value"`
}

type tree struct {
	Nodes []treeNode `json:"nodes"` // the root first
}

// MatchTree waits until the outline of the accessibility tree equals a file. If there is no such file, it writes one
// and fails.
func (p *Page) MatchTree(file string) {
	p.t.Helper()
	want, err := os.ReadFile(file)
	if err != nil {
		p.t.Fatalf("%v; writing it for review: %v", err, os.WriteFile(file, []byte(p.readOutline()), 0o644))
	}

	p.retry("the accessibility tree is that of "+file, func(context.Context) error {
		if got := p.readOutline(); got != string(want) {
			return fmt.Errorf("delete the file to accept this one:\n%s", got)
		}
		return nil
	})
}

func (p *Page) readOutline() string {
	p.t.Helper()
	nodes := call(p, cdp.Command[cdp.Empty, tree]{Method: "Accessibility.getFullAXTree"}, cdp.Empty{}).Nodes
	byID := map[string]treeNode{}
	for _, n := range nodes {
		byID[n.NodeID] = n
	}

	var out strings.Builder
	var visit func(n treeNode, indent string)
	visit = func(n treeNode, indent string) {
		if slices.Contains(outlineRoles, n.Role.Value) {
			fmt.Fprintln(&out, indent+strings.Join(strings.Fields(n.Role.Value+" "+n.Name.Value), " "))
			indent += "  "
		}
		if n.Role.Value == "region" {
			return // it holds data, such as log lines
		}

		for _, id := range n.ChildIDs {
			visit(byID[id], indent)
		}
	}

	visit(nodes[0], "")
	return out.String()
}
