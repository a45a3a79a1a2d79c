package link

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"runtime"
	"testing"
)

// A manager holds a link for each node, so whatever a link keeps counts thousands of times.
func TestMemoryOfAnIdleLink(t *testing.T) {
	const (
		links    = 40
		maxBytes = 240 << 10 // the heap of both ends
	)

	if flag.Arg(0) != "alone" { // other tests leave garbage that would count
		out, err := exec.Command(os.Args[0], "-test.v", "-test.run", "^"+t.Name()+"$", "alone").CombinedOutput()
		t.Logf("%s", out)
		if err != nil {
			t.Error(err)
		}

		return
	}

	sw := newSwarm(t, "s")
	s := startServer(t, ServerConfig{
		Identity: sw.manager("m"),
		Handler:  http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) }),
	})
	report := make([]byte, 200<<10)

	before := liveHeap()
	for i := range links {
		l := mustDial(t, s.Addr().String(), DialConfig{Identity: sw.worker(fmt.Sprint("w", i))})
		resp, err := l.Client().Post("http://peer/", "", bytes.NewReader(report))
		if err != nil {
			t.Fatal(err)
		}

		resp.Body.Close()
		get(t, l, "/")
	}

	got := (liveHeap() - before) / links
	t.Logf("%d bytes", got)
	if got > maxBytes {
		t.Errorf("a link keeps %d bytes, want at most %d", got, maxBytes)
	}
}

func liveHeap() int64 {
	runtime.GC()
	runtime.GC() // empties the pools

	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
