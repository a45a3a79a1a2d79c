package machines

import (
	"strings"
	"testing"

	"shoal.dev/shoal/internal/cluster"
)

func TestARebootWithoutALeaderNamesWhatAStandbyMayTakeOver(t *testing.T) {
	dns := cluster.DNSStatus{Names: []cluster.DNSName{
		{Name: "active.test", Sites: []cluster.DNSSite{{Self: true}, {}}},
		{Name: "own.test", Sites: []cluster.DNSSite{{Self: true, Standby: true}, {}}},
	}}
	if got := describeStandbyRisk(dns); got != "" {
		t.Errorf("without another standby: got %q, want no warning", got)
	}

	dns.Names = append(dns.Names, cluster.DNSName{Name: "www.test", Sites: []cluster.DNSSite{{Standby: true}}})
	if got, want := describeStandbyRisk(dns), "takes over www.test if"; !strings.Contains(got, want) {
		t.Errorf("got %q, want it to contain %q", got, want)
	}
}
