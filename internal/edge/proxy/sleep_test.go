package proxy

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"shoal.dev/shoal/internal/cluster/httproute"
	"shoal.dev/shoal/internal/cluster/sleep"
	"shoal.dev/shoal/internal/lib/httppipe"
)

const testPatience = 30 * time.Second

var (
	routeAwake  = sleep.Route{Patience: testPatience}
	routeAsleep = sleep.Route{Patience: testPatience, Nap: 7, IsAsleep: true}
)

// sleepingEdge routes to the service "web", whose task takes a second for each request.
type sleepingEdge struct {
	*Proxy
	t           *testing.T
	middlewares []httproute.Middleware
}

func runSleepingEdge(t *testing.T, test func(*testing.T, *sleepingEdge)) {
	synctest.Test(t, func(t *testing.T) {
		task := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(time.Second)
			w.Header().Set("Connection", "close")
			_, _ = io.WriteString(w, "page")
		})}
		dial := func(context.Context, netip.AddrPort) (net.Conn, error) { return httppipe.Dial(task), nil }

		test(t, &sleepingEdge{Proxy: NewSimulated(slog.New(slog.NewTextHandler(t.Output(), nil)), dial), t: t})
		time.Sleep(time.Hour) // for the connections to end
	})
}

func (e *sleepingEdge) set(route sleep.Route) {
	err := e.Configure(&httproute.Config{
		Routes: []httproute.Route{{
			Name:        "web",
			Rule:        "PathPrefix(`/`)",
			HTTP:        true,
			Middlewares: e.middlewares,
			Upstream:    httproute.Upstream{Services: []string{"web"}, Port: 80, Scheme: "http"},
		}},
		Backends: map[string][]netip.Addr{"web": {loopback}},
		Services: map[string]httproute.Service{"web": {ID: "id", Sleep: route}},
	})
	if err != nil {
		e.t.Fatal(err)
	}
}

// start sends a request, and returns once that waits for something.
func (e *sleepingEdge) start(method string, header http.Header) <-chan *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, "/", nil)
	for name, values := range header {
		r.Header[name] = values
	}

	done := make(chan *httptest.ResponseRecorder, 1)
	go func() {
		w := httptest.NewRecorder()
		e.ServeHTTP(w, r)
		done <- w
	}()
	synctest.Wait()
	return done
}

func (e *sleepingEdge) wantTraffic(when string, want sleep.Traffic) {
	e.t.Helper()
	got := e.Traffic()["id"]
	if want.IdleFor == 0 {
		got.IdleFor = 0
	}
	if got != want {
		e.t.Errorf("%s: got %+v, want %+v", when, got, want)
	}
}

func TestARequestAsksForASleepingServiceAndWaits(t *testing.T) {
	runSleepingEdge(t, func(t *testing.T, e *sleepingEdge) {
		e.set(routeAsleep)
		<-e.TrafficNews()
		time.Sleep(time.Hour) // the time for waiting begins with each request
		e.wantTraffic("before the request", sleep.Traffic{Nap: 7})

		done := e.start(http.MethodPost, nil)
		<-e.TrafficNews()
		e.wantTraffic("while it waits", sleep.Traffic{Nap: 7, IsOpen: true, IsAwaited: true})

		time.Sleep(testPatience - time.Second)
		e.set(routeAwake)
		if w := <-done; w.Code != http.StatusOK || w.Body.String() != "page" {
			t.Errorf("got %d %q, want the task's answer", w.Code, w.Body)
		}

		time.Sleep(time.Minute)
		e.wantTraffic("a minute later", sleep.Traffic{IdleFor: time.Minute})
	})
}

func TestTheConfirmationOfASleepShowsEarlierRequests(t *testing.T) {
	runSleepingEdge(t, func(t *testing.T, e *sleepingEdge) {
		e.set(routeAwake)
		done := e.start(http.MethodGet, nil)

		e.set(routeAsleep)
		e.wantTraffic("with a request at the task", sleep.Traffic{Nap: 7, IsOpen: true})
		if w := <-done; w.Code != http.StatusOK {
			t.Errorf("got %d, want 200", w.Code)
		}
	})
}

func TestWhatARequestGetsWhileNothingWakes(t *testing.T) {
	browser := http.Header{"Sec-Fetch-Mode": {"navigate"}, "Accept": {"text/html"}}
	for _, c := range []struct {
		name, method string
		header       http.Header
		wantAfter    time.Duration
	}{
		{"a browser", http.MethodGet, browser, browserPatience},
		{"a browser's form", http.MethodPost, browser, testPatience},
		{"a crawler", http.MethodGet, http.Header{"Accept": {"text/html"}}, testPatience},
	} {
		t.Run(c.name, func(t *testing.T) {
			runSleepingEdge(t, func(t *testing.T, e *sleepingEdge) {
				e.set(routeAsleep)
				began := time.Now()
				w := <-e.start(c.method, c.header)

				hasPage := w.Body.String() == wakingPage
				if took := time.Since(began); w.Code != http.StatusServiceUnavailable || took != c.wantAfter {
					t.Errorf("got %d after %s, want 503 after %s", w.Code, took, c.wantAfter)
				}
				if want := c.wantAfter == browserPatience; hasPage != want {
					t.Errorf("got the page that reloads: %v, want %v", hasPage, want)
				}

				e.wantTraffic("until the next try", sleep.Traffic{Nap: 7, IsAwaited: true})
				time.Sleep(awaitedTime)
				e.wantTraffic("without another try", sleep.Traffic{Nap: 7})
			})
		})
	}
}

func TestARefusedRequestWakesNothing(t *testing.T) {
	runSleepingEdge(t, func(t *testing.T, e *sleepingEdge) {
		e.middlewares = []httproute.Middleware{{BasicAuth: &httproute.BasicAuth{}}}
		e.set(routeAsleep)
		time.Sleep(time.Minute)

		if w := <-e.start(http.MethodGet, nil); w.Code != http.StatusUnauthorized {
			t.Errorf("got %d, want 401", w.Code)
		}
		e.wantTraffic("afterwards", sleep.Traffic{Nap: 7, IdleFor: time.Minute})
	})
}

func TestABrowserIsNotToldOfAStartThatCannotHappen(t *testing.T) {
	runSleepingEdge(t, func(t *testing.T, e *sleepingEdge) {
		route := routeAsleep
		route.HasTrouble = true
		e.set(route)

		w := <-e.start(http.MethodGet, http.Header{"Sec-Fetch-Mode": {"navigate"}, "Accept": {"text/html"}})
		if w.Code != http.StatusServiceUnavailable || w.Body.String() != troublePage {
			t.Errorf("got %d %q, want 503 with the page about the trouble", w.Code, w.Body)
		}
	})
}

func TestAWaitingRequestGetsTheTimeOfASlowStop(t *testing.T) {
	runSleepingEdge(t, func(t *testing.T, e *sleepingEdge) {
		e.set(routeAsleep)
		done := e.start(http.MethodGet, nil)

		route := routeAsleep
		route.Patience += time.Minute
		e.set(route)
		time.Sleep(route.Patience - time.Second)
		e.set(routeAwake)
		if w := <-done; w.Code != http.StatusOK {
			t.Errorf("got %d, want 200", w.Code)
		}
	})
}
