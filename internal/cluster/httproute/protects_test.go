package httproute

import "testing"

func TestNoRouteTakesTheRequestsOfABlockedOneOverTheOtherScheme(t *testing.T) {
	web := Upstream{Services: []string{"web"}}
	narrow := Route{Rule: "PathPrefix(`/hooks`)", Upstream: web, Access: Access{SignIn: true, Open: "/hooks"}}
	for _, isBlocked := range []bool{false, true} {
		broad := Route{Rule: "PathPrefix(`/`)", Upstream: web, Blocked: isBlocked}
		if got := narrow.Protects(&broad); got == isBlocked {
			t.Errorf("with Blocked = %t: got %t, want %t", isBlocked, got, !isBlocked)
		}
	}
}
