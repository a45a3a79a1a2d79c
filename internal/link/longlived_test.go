package link

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

func TestFollowedLogsLeaveRoomForOtherRequests(t *testing.T) {
	mux := http.NewServeMux()
	mux.Handle("/", echoPeer)
	mux.Handle("/exec", LongLived(echoPeer))
	mux.Handle("/logs", LongLived(func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}))

	s := newSwarm(t, "sw1")
	srv := startServer(t, ServerConfig{Identity: s.manager("m1"), Handler: mux})
	l := mustDial(t, srv.Addr().String(), DialConfig{Identity: s.manager("m2")})

	var logs []io.Closer
	for range maxLongLived {
		resp, err := l.Client().Get("http://peer/logs")
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatal(resp, err)
		}

		logs = append(logs, resp.Body)
	}

	if got := get(t, l, "/exec"); !strings.Contains(got, "close some") {
		t.Errorf("a stream beyond the share: %q", got)
	}

	if got := get(t, l, "/"); got != "sw1/m2/manager" {
		t.Errorf("an ordinary request: %q", got)
	}

	logs[0].Close()
	eventually(t, "the slot is free again", func() bool { return get(t, l, "/exec") == "sw1/m2/manager" })
}
