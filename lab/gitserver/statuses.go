package gitserver

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
)

// StatusAPI is a mock of the commit status APIs of GitHub, GitLab and Gitea, for the repository acme/shop. It follows
// GitHub's "Create a commit status", GitLab's "Post the build status to a commit" and Gitea's repoCreateStatus. It is
// safe for concurrent use.
type StatusAPI struct {
	Token string

	mu       sync.Mutex
	fault    http.HandlerFunc
	requests int
	statuses []Status
}

// Status is a commit status that the mock has accepted.
type Status struct {
	Commit      string `json:"-"`
	State       string `json:"state"`
	Context     string `json:"context"`
	Description string `json:"description"`
	TargetURL   string `json:"target_url"`
}

// dialect is what differs between the APIs.
type dialect struct {
	header, tokenPrefix string
	states              string
	maxDescription      int
	invalid             int // the status of a bad request
}

var (
	gitHub = dialect{"Authorization", "Bearer ", "error failure pending success", 140, http.StatusUnprocessableEntity}
	gitLab = dialect{"Private-Token", "", "pending running success failed canceled", 255, http.StatusBadRequest}
	gitea  = dialect{"Authorization", "token ", "pending success error failure warning", 255, http.StatusBadRequest}

	dialects = map[string]dialect{
		"/repos/acme/shop":             gitHub,
		"/api/v3/repos/acme/shop":      gitHub,
		"/api/v4/projects/acme%2Fshop": gitLab,
		"/api/v1/repos/acme/shop":      gitea,
	}
)

// SetFault makes a handler answer instead of the API, or ends that with nil.
func (a *StatusAPI) SetFault(fault http.HandlerFunc) {
	a.mu.Lock()
	defer a.mu.Unlock()

	a.fault = fault
}

// Hang is a fault that never answers.
func Hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

// Received returns the accepted statuses in their order, and the number of all requests.
func (a *StatusAPI) Received() (statuses []Status, requests int) {
	a.mu.Lock()
	defer a.mu.Unlock()

	return slices.Clone(a.statuses), a.requests
}

// RoundTrip implements [http.RoundTripper] without a network.
func (a *StatusAPI) RoundTrip(r *http.Request) (*http.Response, error) {
	response := httptest.NewRecorder()
	a.ServeHTTP(response, r)
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return response.Result(), nil
}

// ServeHTTP implements [http.Handler].
func (a *StatusAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	a.mu.Lock()
	a.requests++
	fault := a.fault
	a.mu.Unlock()

	if fault != nil {
		fault(w, r)
		return
	}

	code, message := a.accept(r)
	w.WriteHeader(code)
	fmt.Fprintf(w, `{"message":%q}`, message)
}

func (a *StatusAPI) accept(r *http.Request) (code int, message string) {
	repository, commit, _ := strings.Cut(r.URL.EscapedPath(), "/statuses/")
	d, isKnown := dialects[repository]
	s := Status{Commit: commit}
	switch {
	case !isKnown || r.Method != http.MethodPost:
		return http.StatusNotFound, "Not Found"
	case r.Header.Get(d.header) != d.tokenPrefix+a.Token:
		return http.StatusUnauthorized, "Bad credentials"
	case r.Header.Get("Content-Type") != "application/json" || json.NewDecoder(r.Body).Decode(&s) != nil:
		return http.StatusBadRequest, "Problems parsing JSON"
	case !slices.Contains(strings.Fields(d.states), s.State) || len(s.Description) > d.maxDescription:
		return d.invalid, "Validation Failed"
	}

	a.mu.Lock()
	defer a.mu.Unlock()

	current := ""
	for _, earlier := range a.statuses {
		if earlier.Commit == s.Commit && earlier.Context == s.Context {
			current = earlier.State
		}
	}
	if current == "running" && s.State == "running" { // GitLab does not document this, but its users report it
		return d.invalid, "Cannot transition status via :run from :running"
	}

	a.statuses = append(a.statuses, s)
	return http.StatusCreated, "Created"
}
