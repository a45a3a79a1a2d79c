package play

import (
	"maps"
	"net/http"
	"slices"
	"sync"

	"shoal.dev/shoal/lab"
)

const witnessAddr = lab.ClientAddr + ":9000"

// witness is a server outside the hosts, to which every job reports. Its counts survive whatever happens to them.
type witness struct {
	server *http.Server

	mu   sync.Mutex
	runs map[string]int
	// work has the marks that workers have acknowledged.
	work map[string]bool
}

func startWitness() (*witness, error) {
	listener, err := lab.Listen(lab.ClientNamespace, witnessAddr)
	if err != nil {
		return nil, err
	}

	w := &witness{runs: map[string]int{}, work: map[string]bool{}}
	routes := http.NewServeMux()
	routes.HandleFunc("/acknowledge/{mark}", func(_ http.ResponseWriter, r *http.Request) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.work[r.PathValue("mark")] = true
	})
	routes.HandleFunc("/run/{service}", func(_ http.ResponseWriter, r *http.Request) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.runs[r.PathValue("service")]++
	})

	w.server = &http.Server{Handler: routes, ReadHeaderTimeout: commandTimeout}
	go func() { _ = w.server.Serve(listener) }() // a job that finds no witness fails
	return w, nil
}

// countRuns returns how often each job has run.
func (w *witness) countRuns() map[string]int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return maps.Clone(w.runs)
}

// listWork returns the marks that workers have acknowledged.
func (w *witness) listWork() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Sorted(maps.Keys(w.work))
}

func (w *witness) close() error { return w.server.Close() }
