package network_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/lab/browser"
	"shoal.dev/shoal/test/e2e"
)

// TestMaintenancePage closes nginx by the command and by the button. No check waits: the command returns only when both
// edges obey.
func TestMaintenancePage(t *testing.T) {
	s := e2e.NewShopLab(t)
	wantEverywhere := func(want string) {
		t.Helper()
		for _, n := range []int{2, 1} {
			s.WantResponse(n, want, e2e.ShopURL+"/cart")
			s.WantResponse(n, want, e2e.AdminURL)
		}
	}

	page := filepath.Join(t.TempDir(), "soon.html")
	s.Check(os.WriteFile(page, []byte("<h1>Back at noon</h1>"), 0o644))
	began := time.Now()
	s.CLI(1, "stack", "maintenance", "shop", "--page", page, "--retry-after", "2m")
	t.Logf("the command took %s", time.Since(began).Round(time.Millisecond))
	wantEverywhere("Back at noon")
	wantEverywhere("503 Service Unavailable")
	wantEverywhere("Retry-After:[120]")

	t.Setenv("RELEASE", "2")
	s.Deploy()
	wantEverywhere("Back at noon")
	s.CLI(1, "stack", "rollback", "--wait", "shop")
	wantEverywhere("Back at noon")
	if got := s.CLI(1, "status", "shop"); !strings.Contains(got, "In maintenance for") {
		t.Errorf("got the status\n%s\nwant the maintenance", got)
	}

	s.CLI(1, "stack", "maintenance", "shop", "--allow", "192.0.2.1\n"+lab.ClientAddr)
	wantEverywhere("nginx at")
	s.CLI(1, "stack", "maintenance", "shop", "--allow", "none", "--page", "none")
	wantEverywhere("Down for maintenance")
	s.CLI(1, "stack", "maintenance", "shop", "--off")
	wantEverywhere("nginx at")

	s.StartBrowser()
	anna := s.Invite("anna", "operator:shop")
	anna.See("shop")
	anna.Visit("#/stack/shop")
	anna.Press("Start maintenance of shop")
	e2e.AuditPage(s.TestLab, anna, "dialog")
	anna.Press("Start maintenance")
	anna.SeeMessage("shop is in maintenance")
	anna.See("Open the site as an operator")
	e2e.AuditPage(s.TestLab, anna, "stack")
	wantEverywhere("Down for maintenance")

	visitor := s.Browser.Open(t, e2e.ShopURL+"/cart", browser.Options{Width: 320})
	visitor.SeeIn("h1", "Down for maintenance")
	e2e.AuditPage(s.TestLab, visitor, "plain page")
	visitor.Press("Sign in as an operator")
	e2e.EnterPasswordOf(visitor, "anna")
	visitor.See("nginx at shop.example.test/cart user=[] cookie=[]")

	s.Check(s.Kill(t.Context(), 1))
	s.WantResponse(2, "Down for maintenance", e2e.ShopURL)
}
