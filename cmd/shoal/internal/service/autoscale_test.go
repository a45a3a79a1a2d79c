package service

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestPrintConnectionTarget(t *testing.T) {
	for connections, want := range map[float64]string{
		1:   "Load:     aims at 1 new connection a second for each task\n",
		0.5: "Load:     aims at 0.5 new connections a second for each task\n",
		50:  "Load:     aims at 50 new connections a second for each task\n",
	} {
		var out strings.Builder
		printScale(&out, &shoalapi.ServiceScale{Connections: connections})
		if !strings.Contains(out.String(), want) {
			t.Errorf("got:\n%s\nwant the line %q", &out, want)
		}
	}
}
