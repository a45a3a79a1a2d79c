package roles

import "testing"

func TestOperatorsMayOnlyOptOutOfTheBalancer(t *testing.T) {
	closed, open := map[string]string{"shoal.balancer": "false"}, map[string]string{"shoal.balancer": "true"}
	if err := checkLabels(nil, closed); err != nil {
		t.Error(err)
	}
	if checkLabels(closed, nil) == nil || checkLabels(closed, open) == nil {
		t.Error("an operator can make closed ports public")
	}
}
