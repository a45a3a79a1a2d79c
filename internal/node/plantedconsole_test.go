package node

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/api/console"
	"shoal.dev/shoal/internal/api/console/view"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/control/roles"
)

// checkConsoleViews searches the console's views of sites, data and requests, which do not pass the gate.
func checkConsoleViews(t *testing.T, w *plantedSwarm, people ...roles.Person) {
	throughConsole := *w
	throughConsole.gate = console.New(console.Config{
		API: w.node.wholeAPI(),
		Observe: func() (*view.Swarm, error) {
			return &view.Swarm{Records: throughConsole.records.Snapshot(), Now: w.now}, nil
		},
	})

	var attempts []attempt
	add := func(name, ref string) {
		attempts = append(attempts, newAttempt(http.MethodGet, "/api/views/"+name, "", ref))
	}
	for _, name := range []string{"overview", "sites", "volumes", "images", "requests", "progress/sizes", "backups"} {
		add(name, "")
	}
	for _, ref := range slices.Concat(w.refs(ownStack), w.refs(otherStack), w.refs(noStack)) {
		for _, kind := range []string{"service/", "requests/", "canary/"} {
			add(kind+url.PathEscape(ref), ref)
		}
	}

	admin := roles.Person{Name: "ada", Grants: []cluster.Grant{"admin"}}
	req := httptest.NewRequestWithContext(roles.WithPerson(t.Context(), admin), http.MethodGet, "/api/views/backups", nil)
	answer := httptest.NewRecorder()
	throughConsole.gate.ServeHTTP(answer, req)
	if !strings.Contains(answer.Body.String(), `"records"`) {
		t.Errorf("an admin's view of the backups is %s, want the records in it", answer.Body)
	}

	var found []string
	for _, who := range people {
		found = append(found, throughConsole.search(t, who, attempts)...)
	}
	for _, field := range []string{"host", "Volume_Name", "Image_ID", "Service_Canary"} {
		if !slices.ContainsFunc(found, func(f string) bool { return isAmong([]string{field}, f) }) {
			t.Errorf("no view had %s: the test is blind to it", field)
		}
	}
}
