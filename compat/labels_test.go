package compat

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/httproute/labels"
)

// labelForms holds one example of each form of Traefik's labels that the edge reads.
const labelForms = "../internal/cluster/httproute/labels/testdata/forms.labels"

func readLabelForms(t *testing.T) map[string]string {
	text, err := os.ReadFile(labelForms)
	if err != nil {
		t.Fatal(err)
	}

	all := map[string]string{}
	for line := range strings.SplitSeq(string(text), "\n") {
		if key, value, ok := strings.Cut(line, "="); ok {
			all[key] = value
		}
	}

	return all
}

// compareLabelReading checks that the edge reads labels as Traefik's provider did, whose output is given.
func compareLabelReading(t *testing.T, all map[string]string, output string) {
	ours, err := labels.Parse(all)
	if err != nil {
		t.Fatal(err)
	}

	var theirs struct {
		Routers     map[string]labels.Router
		Middlewares map[string]httproute.Middleware
		Services    map[string]struct {
			LoadBalancer struct {
				Servers        []struct{ URL string }
				Sticky         *struct{ Cookie *httproute.Cookie }
				PassHostHeader bool
			}
		}
	}

	// Traefik prints durations as text, and resolves providers and default priorities later.
	output = strings.NewReplacer(`"1m0s"`, "60000000000", "@swarm", "").Replace(output)
	if err := json.Unmarshal([]byte(output), &theirs); err != nil {
		t.Fatalf("%v: %s", err, output)
	}

	same := func(what string, ours, theirs any) {
		a, _ := json.Marshal(ours)
		b, _ := json.Marshal(theirs)
		if !strings.EqualFold(string(a), string(b)) { // the edge folds the names of headers
			t.Errorf("%s: the edge reads\n%s\nand Traefik\n%s", what, a, b)
		}
	}

	same("middlewares", ours.Middlewares, theirs.Middlewares)

	stated := func(r labels.Router) []any {
		return []any{r.Rule, r.EntryPoints, r.Middlewares, r.Service, r.TLS, cmp.Or(r.Priority, len(r.Rule))}
	}
	for name, r := range ours.Routers {
		same("router "+name, stated(*r), stated(theirs.Routers[name]))
	}

	for name, s := range ours.Services {
		a, b := s.LoadBalancer, theirs.Services[name].LoadBalancer
		url := strings.Split(b.Servers[0].URL, ":")
		same("service "+name,
			[]any{cmp.Or(a.Server.Scheme, "http"), fmt.Sprint(a.Server.Port), a.Sticky,
				cmp.Or(a.PassHostHeader, new(true))},
			[]any{url[0], url[2], b.Sticky, b.PassHostHeader})
	}
}
