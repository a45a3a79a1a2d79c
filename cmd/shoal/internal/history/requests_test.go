package history

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/internal/lib/usage"
)

func TestRequestsByVersion(t *testing.T) {
	figures := func(tasks int, rate, errors, p50, p95 usage.Value) shoalapi.RequestFigures {
		return shoalapi.RequestFigures{Tasks: tasks, PerSecond: rate, ErrorShare: errors, P50: p50, P95: p95}
	}
	none := usage.Unknown()

	var got strings.Builder
	writeRequests(&got, []shoalapi.ServiceRequests{{Versions: []shoalapi.VersionRequests{
		{Version: "3f9a1c", RequestFigures: figures(3, 31.2, 0.0001, 0.0005, 0.048)},
		{Version: "b07e22", Current: true, Canary: true, RequestFigures: figures(1, 0.25, 0.18, 0.014, 1.5)},
		{RequestFigures: figures(0, 0, none, none, none)},
	}}}, true)

	const want = `VERSION           TASKS   REQ/S   ERRORS   P50     P95
3f9a1c            3       31      <0.1 %   <1 ms   48 ms
b07e22 (canary)   1       0.2     18 %     14 ms   1.5 s
(no task)         0       0       -        -       -
`
	if got.String() != want {
		t.Errorf("got\n%s\nwant\n%s", got.String(), want)
	}
}
