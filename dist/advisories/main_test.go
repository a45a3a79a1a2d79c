package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
)

// serveOSV returns the URL of a mock that has one advisory for a program. Its first page holds only a token, as OSV's
// does after a slow search. Without an advisory, the mock fails.
func serveOSV(t *testing.T, program, advisory string) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var q query
		switch err := json.NewDecoder(r.Body).Decode(&q); {
		case err != nil || q.Version == "" || q.Package.Ecosystem == "":
			w.WriteHeader(http.StatusBadRequest)
		case !strings.Contains(q.Package.Name, program):
			fmt.Fprint(w, `{}`)
		case advisory == "":
			w.WriteHeader(http.StatusServiceUnavailable)
		case q.PageToken == "":
			fmt.Fprint(w, `{"next_page_token": "second"}`)
		default:
			fmt.Fprintf(w, `{"vulns": [%s]}`, advisory)
		}
	}))
	t.Cleanup(server.Close)
	return server.URL
}

func TestEveryCarriedProgramIsChecked(t *testing.T) {
	repo := os.DirFS("../..")
	assessed, err := readAssessed(repo)
	if err != nil {
		t.Fatal(err)
	}

	for _, program := range []string{"runc", "crun", "restic"} {
		for advisory, want := range map[string]string{
			`{"id": "CVE-2000-1"}`:                                    "has CVE-2000-1: update it",
			`{"id": "` + assessed[0] + `"}`:                           "<nil>",
			`{"id": "GO-2000-1", "aliases": ["` + assessed[0] + `"]}`: "<nil>",
			"": "503 Service Unavailable",
		} {
			err := check(t.Context(), repo, serveOSV(t, program, advisory))
			if !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s with %q: got %v, want %s", program, advisory, err, want)
			}
		}
	}
}
