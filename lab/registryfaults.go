package lab

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"time"
)

// faultsPath is where the registry takes a [RegistryFault] for the repository whose name follows.
const faultsPath = "/lab/faults/"

// repositoryPath matches the requests of the distribution API that concern a repository.
var repositoryPath = regexp.MustCompile(`^/v2/(?:library/)?(.+)/(manifests|blobs|tags)/`)

// RegistryFault makes the lab's registry misbehave for one repository. The zero value is a healthy registry.
type RegistryFault struct {
	Delay  time.Duration // before each response
	Status int           // 429 or 503, instead of the real response

	// Skip is the number of requests that pass before the fault begins. Count is the number of requests that it
	// then affects; 0 means all.
	Skip, Count int

	// OnlyBlobs lets manifests pass uncounted, so that a tag resolves and only its pull suffers.
	OnlyBlobs bool
	// OnlyDigest, if set, lets the requests for everything else pass uncounted.
	OnlyDigest string
}

// RegistryRequests counts the requests for a repository since its fault was set.
type RegistryRequests struct {
	Total    int
	Affected int
}

// SetRegistryFault replaces the fault of a repository, such as "postgres", and returns the counts of the previous
// one. Requests that the previous fault delays go on at once, so a test can hold a pull with a long delay.
func (*Lab) SetRegistryFault(ctx context.Context, repository string, fault RegistryFault) (RegistryRequests, error) {
	body, err := json.Marshal(fault)
	if err != nil {
		return RegistryRequests{}, err
	}
	return callFaults(ctx, http.MethodPut, repository, body)
}

// CountRegistryRequests returns the requests for a repository since [Lab.SetRegistryFault].
func (*Lab) CountRegistryRequests(ctx context.Context, repository string) (RegistryRequests, error) {
	return callFaults(ctx, http.MethodGet, repository, nil)
}

func callFaults(ctx context.Context, method, repository string, body []byte) (counts RegistryRequests, err error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+Registry+faultsPath+repository, bytes.NewReader(body))
	if err != nil {
		return counts, err
	}

	resp, err := HTTPClient(RegistryNamespace, readyTimeout).Do(req)
	if err != nil {
		return counts, err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		message, _ := io.ReadAll(resp.Body)
		return counts, fmt.Errorf("fault of the repository %s: %s: %s", repository, resp.Status, message)
	}

	err = json.NewDecoder(resp.Body).Decode(&counts)
	return counts, err
}

// faultyRegistry injects faults in front of a registry's handler.
type faultyRegistry struct {
	registry http.Handler

	mu     sync.Mutex
	faults map[string]activeFault // by repository
}

type activeFault struct {
	RegistryFault
	requests RegistryRequests
	replaced chan struct{} // closed when another fault is set
}

func injectFaults(registry http.Handler) http.Handler {
	return &faultyRegistry{registry: registry, faults: map[string]activeFault{}}
}

func (f *faultyRegistry) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if repository, ok := strings.CutPrefix(r.URL.Path, faultsPath); ok {
		f.serveControl(w, r, repository)
		return
	}

	fault := f.countRequest(r.URL.Path)
	select {
	case <-time.After(fault.Delay):
	case <-fault.replaced:
	case <-r.Context().Done():
		return
	}

	switch fault.Status {
	case http.StatusTooManyRequests:
		// The error code is the distribution spec's. The headers and the message are modeled on Docker Hub's.
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("RateLimit-Limit", "100;w=21600")
		w.Header().Set("RateLimit-Remaining", "0;w=21600")
		w.WriteHeader(fault.Status)
		fmt.Fprintln(w, `{"errors":[{"code":"TOOMANYREQUESTS","message":"You have reached your pull rate limit."}]}`)
	case http.StatusServiceUnavailable:
		// In an outage it is the load balancer that answers, and not in JSON.
		w.Header().Set("Content-Type", "text/html")
		w.WriteHeader(fault.Status)
		fmt.Fprintln(w, "<html><body><h1>503 Service Unavailable</h1>\n"+
			"No server is available to handle this request.\n</body></html>")
	default:
		f.registry.ServeHTTP(w, r)
	}
}

// countRequest counts a request, and returns the fault that affects it or the zero value.
func (f *faultyRegistry) countRequest(path string) activeFault {
	match := repositoryPath.FindStringSubmatch(path)
	if match == nil {
		return activeFault{}
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	repository, isBlob := match[1], match[2] == "blobs"
	fault, isSet := f.faults[repository]
	isExempt := (fault.OnlyBlobs && !isBlob) || !strings.HasSuffix(path, fault.OnlyDigest)
	if !isSet || isExempt {
		return activeFault{}
	}

	isHealthy := fault.Delay == 0 && fault.Status == 0
	isOver := fault.Count > 0 && fault.requests.Affected == fault.Count
	isAffected := !isHealthy && !isOver && fault.requests.Total >= fault.Skip

	fault.requests.Total++
	if isAffected {
		fault.requests.Affected++
	}
	f.faults[repository] = fault

	if !isAffected {
		return activeFault{}
	}
	return fault
}

// serveControl responds with a repository's counts. A PUT also replaces its fault.
func (f *faultyRegistry) serveControl(w http.ResponseWriter, r *http.Request, repository string) {
	f.mu.Lock()
	defer f.mu.Unlock()

	old, wasSet := f.faults[repository]
	if r.Method == http.MethodPut {
		fault, err := readFault(r.Body)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}

		f.faults[repository] = activeFault{RegistryFault: fault, replaced: make(chan struct{})}
		if wasSet {
			close(old.replaced)
		}
	}

	_ = json.NewEncoder(w).Encode(old.requests) // the caller notices a broken connection
}

func readFault(r io.Reader) (fault RegistryFault, err error) {
	if err := json.NewDecoder(r).Decode(&fault); err != nil {
		return fault, err
	}

	switch fault.Status {
	case 0, http.StatusTooManyRequests, http.StatusServiceUnavailable:
		return fault, nil
	default:
		return fault, fmt.Errorf("the status is %d: use 429 or 503", fault.Status)
	}
}
