package doctor

import (
	"testing"
	"testing/fstest"
)

func hostWithSELinux(enforce, domain string) *Host {
	return &Host{Root: fstest.MapFS{
		"etc/os-release":         {Data: []byte("ID=rocky\nID_LIKE=rhel")},
		"sys/fs/selinux/enforce": {Data: []byte(enforce)},
		"proc/self/comm":         {Data: []byte("shoald\n")},
		"proc/self/attr/current": {Data: []byte("system_u:system_r:" + domain + ":s0\x00")},
	}}
}

func TestSELinux(t *testing.T) {
	running := &Facts{Running: true}
	if got := (&Host{Root: fstest.MapFS{}}).checkSELinux(t.Context(), running); got != nil {
		t.Errorf("got %v on a host without SELinux", got)
	}

	got := hostWithSELinux("1", engineDomain).checkSELinux(t.Context(), running)
	wantFinding(t, got, "selinux", OK, "enforcing; containers are not labeled")

	got = hostWithSELinux("0", "unconfined_service_t").checkSELinux(t.Context(), running)
	wantFinding(t, got, "selinux", Warning, "permissive, and shoald runs as unconfined_service_t")
	want := "dnf install container-selinux && shoal setup --selinux load && systemctl restart shoal"
	if got[0].Remedy != want {
		t.Errorf("got the remedy %q, want %q", got[0].Remedy, want)
	}
}
