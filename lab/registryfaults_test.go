package lab

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
)

func askRegistry(h http.Handler, method, path, body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(method, path, strings.NewReader(body)))
	return w
}

func TestRegistryFaultsHitTheChosenRequests(t *testing.T) {
	paths := []string{"db/manifests/1", "web/manifests/1", "library/db/blobs/a", "db/blobs/b"}
	for _, c := range []struct {
		fault  string
		want   []int
		counts string
	}{
		{`{}`, []int{200, 200, 200, 200}, `{"Total":3,"Affected":0}`},
		{`{"Status":503}`, []int{503, 200, 503, 503}, `{"Total":3,"Affected":3}`},
		{`{"Status":429,"Skip":1}`, []int{200, 200, 429, 429}, `{"Total":3,"Affected":2}`},
		{`{"Status":429,"Skip":1,"Count":1}`, []int{200, 200, 429, 200}, `{"Total":3,"Affected":1}`},
		{`{"Status":503,"OnlyBlobs":true}`, []int{200, 200, 503, 503}, `{"Total":2,"Affected":2}`},
		{`{"Status":503,"OnlyDigest":"b"}`, []int{200, 200, 200, 503}, `{"Total":1,"Affected":1}`},
		{`{"Status":418}`, []int{200, 200, 200, 200}, `{"Total":0,"Affected":0}`},
	} {
		h := injectFaults(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		askRegistry(h, http.MethodPut, faultsPath+"db", c.fault)

		var got []int
		for _, path := range paths {
			got = append(got, askRegistry(h, http.MethodGet, "/v2/"+path, "").Code)
		}

		counts := strings.TrimSpace(askRegistry(h, http.MethodGet, faultsPath+"db", "").Body.String())
		if !slices.Equal(got, c.want) || counts != c.counts {
			t.Errorf("%s: got %v and %s, want %v and %s", c.fault, got, counts, c.want, c.counts)
		}
	}
}

func TestRegistryDelayEndsWithItsFault(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		served := make(chan bool, 1)
		h := injectFaults(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { served <- true }))
		askRegistry(h, http.MethodPut, faultsPath+"db", `{"Delay":1000000000}`)

		go askRegistry(h, http.MethodGet, "/v2/db/blobs/a", "")
		synctest.Wait()
		if len(served) != 0 {
			t.Error("the request was served at once, want a delay")
		}

		askRegistry(h, http.MethodPut, faultsPath+"db", `{}`)
		synctest.Wait()
		if len(served) != 1 {
			t.Error("the request still waits, want it served")
		}
	})
}
