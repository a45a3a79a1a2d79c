package process

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
)

// lineStore is an [accesslog.Store] that stalls until each line is received.
type lineStore chan string

func (s lineStore) AppendAccess(_, _ string, lines iter.Seq2[time.Time, []byte]) error {
	for _, line := range lines {
		s <- string(line)
	}
	return nil
}

// expect receives one line for each of the paths, in any order.
func (s lineStore) expect(t *testing.T, paths ...string) {
	t.Helper()
	var got string
	for range paths {
		select {
		case line := <-s:
			got += line
		case <-time.After(time.Minute):
		}
	}

	for _, path := range paths {
		if !strings.Contains(got, `"path":"`+path+`"`) {
			t.Fatalf("got %q, want %s", got, path)
		}
	}
}

func get(url string) { must(newClient(url).Get(url)).Body.Close() }

func TestTheLogOutlastsTheDaemonAndTheEdge(t *testing.T) {
	streaming, finish := context.WithCancel(t.Context())
	task := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, "first")
		w.(http.Flusher).Flush()
		<-streaming.Done()
	}))
	defer task.Close()
	defer finish()

	addr := netip.MustParseAddrPort(task.Listener.Addr().String())
	upstream := httproute.Upstream{Services: []string{"web"}, Port: addr.Port(), Scheme: "http"}
	config := &httproute.Config{
		Routes:    []httproute.Route{{Rule: "Path(`/stream`)", HTTP: true, Upstream: upstream}},
		Backends:  map[string][]netip.Addr{"web": {addr.Addr()}},
		AccessLog: httproute.LogAll,
	}

	store := make(lineStore)
	first := superviseAt(t, "127.0.0.1:0")
	first.KeepLogIn(store)
	first.Apply(config)
	first.accessLog.close()

	plain, _ := edgeURLs(first)
	get(plain + "/without-a-daemon")
	stream := bufio.NewReader(must(newClient(plain).Get(plain + "/stream")).Body)
	must(stream.ReadString('\n'))

	// The next daemon replaces the edge, whose last request ends afterwards.
	next := NewSupervisor(must(os.Executable()), first.control, quiet)
	next.KeepLogIn(store)
	next.Apply(config)
	must(0, next.startEdge(config))
	finish()
	must(io.ReadAll(stream))

	get(plain + "/new")
	store.expect(t, "/without-a-daemon", "/stream", "/new")
}

func TestAStalledDiskHoldsUpNeitherRequestsNorChanges(t *testing.T) {
	const requests = 2500 // more than the socket, the batch that is stuck and the buffer can hold
	store := make(lineStore)
	s := superviseAt(t, "127.0.0.1:0")
	s.KeepLogIn(store)
	s.Apply(&httproute.Config{AccessLog: httproute.LogAll})

	plain, _ := edgeURLs(s)
	client := &http.Client{Transport: &http.Transport{}, Timeout: time.Minute}
	for range requests {
		resp := must(client.Get(plain + "/" + strings.Repeat("x", 1000)))
		must(io.Copy(io.Discard, resp.Body))
	}

	s.Apply(&httproute.Config{Token: "changed"})
	waitForToken(t, plain, "changed")

	dropped := 0
	for seen := 0; seen < requests; {
		var line struct{ Dropped int }
		select {
		case text := <-store:
			must(0, json.Unmarshal([]byte(text), &line))
		case <-time.After(time.Minute):
			t.Fatalf("only %d of %d requests are logged or counted", seen, requests)
		}

		seen += max(line.Dropped, 1)
		dropped += line.Dropped
	}
	if dropped == 0 {
		t.Error("nothing was dropped, so the buffer was never full")
	}
}

func TestAnEdgeGetsOnlyTheChange(t *testing.T) {
	c := &httproute.Config{Certificates: map[string]httproute.KeyPair{}}
	for i := range 1000 {
		name := fmt.Sprint("site", i)
		c.Routes = append(c.Routes, httproute.Route{Name: name, Rule: "Host(`" + name + ".test`)"})
		c.Certificates[name+".test"] = httproute.KeyPair{Chain: name}
	}

	s := superviseAt(t, "127.0.0.1:0")
	s.Apply(c)

	next := *c
	next.Backends, next.Token = map[string][]netip.Addr{"site7": {netip.MustParseAddr("127.0.0.1")}}, "changed"
	edge := must(s.call(request{Op: opSync}))
	if sent := must(json.Marshal(s.newSyncRequest(&next, edge))); len(sent) > 300 {
		t.Errorf("the request has %d bytes, want at most 300", len(sent))
	}

	// Neither an edge of version 0.2.0 nor another process has what the change starts from.
	for _, other := range []response{{Extended: true}, {Extended: true, Instance: "other"}} {
		if s.newSyncRequest(&next, other).Config != &next {
			t.Errorf("%+v does not get the whole configuration", other)
		}
	}

	s.Apply(&next)
	plain, _ := edgeURLs(s)
	waitForToken(t, plain, "changed")
}
