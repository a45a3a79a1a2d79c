package swarm

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// rowsOfRoutes gives, for each route with which an operator or a previewer stores an input of later deploys, its row in
// listStoredInputs.
var rowsOfRoutes = map[string]string{
	"POST …/stacks/{id}/variables":   "a host folder",
	"DELETE …/stacks/{id}/variables": "a removed variable",
	"POST …/stacks/{id}/revisions":   "a revision's files",
	"POST …/stacks/{id}/rollback":    "a revision's files",
	"POST …/stacks/{id}/restore":     "a revision's files",
	"POST …/follows/{id}":            "a revision's files",
	"POST …/follows/{id}/sync":       "a revision's files",
	"POST …/previews":                "a variable of previews",
	"POST …/build":                   "a FROM",
	"POST …/files":                   "copied files",
	"POST …/images":                  "copied files",
	"POST /secrets/create":           "a secret",
	"POST /secrets/{id}/update":      "a secret",
	"POST …/secrets/{id}/rotate":     "a secret",
	"POST …/follows/{id}/key":        "a secret",
	"POST /configs/create":           "a config",
	"POST /configs/{id}/update":      "a config",
	"POST …/configs/{id}/rotate":     "a config",
	"POST /services/create":          "a change by hand",
	"POST /services/{id}/update":     "a change by hand",
}

// routesWithoutRow lists the others, by the reason why an admin's rights never use what they write.
var routesWithoutRow = map[string]string{
	"a container gets fresh files when its privileges change; see package reconcile/service": `
		PUT /containers/{name}/archive, POST /containers/{name}/exec, POST /exec/{id}/start,
		POST …/containers/{id}/tunnel, POST /containers/create, POST /containers/{name}/start`,
	"it ends with its command": `
		POST /auth, POST …/dryruns, POST …/services/{id}/commands, POST …/commands/{id}/keep, POST /exec/{id}/resize,
		POST /containers/{name}/attach, POST /containers/{name}/resize, POST /containers/{name}/wait,
		POST /containers/{name}/kill, POST /images/create`,
	"it has no content, or only what the operator restrictions allow": `
		POST …/services/{id}/run, POST …/services/{id}/rebalance, POST …/services/{id}/promote, POST …/alerts/silences,
		POST …/stacks/{id}/sleep, POST …/stacks/{id}/wake, POST …/stacks/{id}/operations,
		POST …/stacks/{id}/protection, POST …/stacks/{id}/maintenance, POST /networks/create, POST …/unlock`,
	"it decides only a volume's data, as containers do, and is refused while an admin-only service mounts that": `
		POST …/stacks/{id}/folder/upload, POST …/stacks/{id}/folder/push, POST …/stacks/{id}/folder/copies,
		POST …/stacks/{id}/ignored-files`,
	"it only reads": `
		POST …/stacks/{id}/folder/node, POST …/stacks/{id}/folder/state, POST …/stacks/{id}/folder/pull`,
	"it only removes": `
		DELETE …/previews/{id}, DELETE /services/{id}, DELETE /secrets/{id}, DELETE /configs/{id}, DELETE /networks/{id},
		DELETE …/alerts/silences/{id}, DELETE …/dryruns/{id}, DELETE …/commands/{id}, DELETE …/follows/{id}`,
}

// The tests of package gate compare that page with the routes that are really open.
func TestEveryRouteThatStoresHasARow(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/access.md")
	if err != nil {
		t.Fatal(err)
	}

	var excused []string
	for _, routes := range routesWithoutRow {
		for route := range strings.SplitSeq(routes, ",") {
			excused = append(excused, strings.TrimSpace(route))
		}
	}

	rows := regexp.MustCompile(`(?m)^\| (?:viewer|operator) \| (POST|PUT|PATCH|DELETE) \|(.*)`).FindAllSubmatch(page, -1)
	if len(rows) == 0 {
		t.Fatal("the page lists no routes")
	}

	for _, row := range rows {
		for _, path := range regexp.MustCompile("`(…?/.*?)`").FindAllSubmatch(row[2], -1) {
			route := string(row[1]) + " " + string(path[1])
			isItsRow := func(in storedInput) bool { return in.name == rowsOfRoutes[route] }
			if !slices.ContainsFunc(listStoredInputs(), isItsRow) && !slices.Contains(excused, route) {
				t.Errorf("%s has no row: add one to listStoredInputs and rowsOfRoutes, or a reason to routesWithoutRow", route)
			}
		}
	}
}
