package openapi

import (
	"encoding/json"
	"math/big"
	"net/netip"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestEveryRouteIsDescribed(t *testing.T) {
	validID := regexp.MustCompile(`^[a-z][A-Za-z0-9]+$`)
	isTaken := map[string]bool{}
	for _, op := range httpapi.Operations() {
		if !validID.MatchString(op.ID) || op.Summary == "" || strings.HasSuffix(op.Summary, ".") {
			t.Errorf(`%s %s: end the route with .describe("verbObject", "Summary without a period")`,
				op.Method, op.Path)
		} else if isTaken[op.ID] {
			t.Errorf("%s %s: another route has the operation ID %s", op.Method, op.Path, op.ID)
		}
		isTaken[op.ID] = true

		if strings.Contains(strings.Replace(op.Path, "{id}", "", 1), "{") {
			t.Errorf("%s %s: name the path's variable {id}", op.Method, op.Path)
		}
	}
}

func TestSchemasFollowEncodingJSON(t *testing.T) {
	type inner struct{ A, B string }
	for _, tt := range []struct {
		sample any
		want   string
	}{
		{[]byte{}, `{"contentEncoding":"base64","type":["string","null"]}`},
		{[]netip.Addr{}, `{"items":{"type":"string"},"type":["array","null"]}`},
		{&time.Time{}, `{"format":"date-time","type":["string","null"]}`},
		{&shoalapi.Created{}, `{"oneOf":[{"$ref":"#/components/schemas/Created"},{"type":"null"}]}`},
		{struct {
			A *bool `json:"a,omitempty"`
			B bool  `json:"-"`
		}{}, `{"properties":{"a":{"type":"boolean"}},"type":"object"}`},
		{struct {
			*inner
			A bool
		}{inner: &inner{}}, `{"properties":{"A":{"type":"boolean"},"B":{"type":"string"}},` +
			`"required":["A"],"type":"object"}`},
	} {
		b := &schemaBuilder{named: map[string]object{}, types: map[string]reflect.Type{}}
		got, err := json.Marshal(b.describe(reflect.TypeOf(tt.sample)))
		if err != nil || string(got) != tt.want {
			t.Errorf("%T: got %s, %v; want %s", tt.sample, got, err, tt.want)
		}
	}
}

func TestTypesThatCannotBeDescribedAreErrors(t *testing.T) {
	for want, sample := range map[string]any{
		"has its own JSON encoding": &big.Int{},
		"cannot be encoded":         make(chan int),
		"are both named Policy": struct {
			A cluster.Policy
			B shoalapi.Policy
		}{},
	} {
		op := httpapi.Operation{Response: httpapi.Body{MediaType: "application/json", Type: reflect.TypeOf(sample)}}
		if _, err := Build([]httpapi.Operation{op}, Options{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%T: got %v, want %q", sample, err, want)
		}
	}
}
