package doctor

import (
	"context"
	"testing"
	"testing/fstest"
	"time"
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

// auditLog has a denial that is too old, one of another program, one that was not enforced, and one that is repeated.
const auditLog = `type=AVC msg=audit(99.100:1): avc:  denied  { read } for  pid=1 comm="shoald" ` + contexts + `0
type=AVC msg=audit(100.100:2): avc:  denied  { read } for  pid=2 comm="httpd" ` + contexts + `0
type=AVC msg=audit(100.100:3): avc:  denied  { write } for  pid=3 comm="shoald" ` + contexts + `1
type=AVC msg=audit(100.100:4): avc:  denied  { read execute } for  pid=4 comm="runc:[2:INIT]" name="x" ` + contexts + `0
audit: type=1400 audit(101.100:5): avc:  denied  { read execute } for  pid=5 comm="runc:[2:INIT]" ` + contexts + `0
`

const contexts = "scontext=system_u:system_r:init_t:s0 " +
	"tcontext=system_u:object_r:var_t:s0:c1,c2 tclass=file permissive="

func TestSELinuxDenials(t *testing.T) {
	h := hostWithSELinux("1", engineDomain)
	h.Run = func(context.Context, string, string, ...string) ([]byte, error) { return []byte(auditLog), nil }

	want := "SELinux denied runc:[2:INIT] (init_t) { read execute } on a file of var_t"
	if got := h.selinuxDenials(t.Context(), time.Unix(100, 5e8)); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func FuzzParseDenials(f *testing.F) {
	f.Add(auditLog)
	f.Fuzz(func(t *testing.T, log string) {
		if got := parseDenials(log, time.Unix(0, 0)); len(got) > maxDenials {
			t.Errorf("got %q", got)
		}
	})
}
