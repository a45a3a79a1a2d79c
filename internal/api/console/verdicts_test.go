package console

import (
	"net/http"
	"testing"

	"shoal.dev/shoal/internal/api/console/wire"
)

func TestAStackHasTheStateOfItsWorstService(t *testing.T) {
	f := newFixture(t)
	f.failTask("shop_api-1")

	overview := decode[wire.Overview](t, f.get("viewer", "views/overview"), http.StatusOK)
	stack := decode[wire.Stack](t, f.get("viewer", "views/stack/shop"), http.StatusOK)
	wantText(t, []any{overview.Stacks["shop"], *stack.Verdict}, "[{degraded 1} {degraded 1}]")
}
