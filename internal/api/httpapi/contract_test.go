package httpapi_test

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"testing"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/apitest"
	"shoal.dev/shoal/internal/cluster/shoalapi"
)

func TestEveryPublicRouteMatchesItsDescription(t *testing.T) {
	const file = "testdata/routes.txt"
	script, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	var contract apitest.Contract
	api := contract.Wrap(newCompleteAPI(t))
	var created struct{ ID, Task string }
	for line := range strings.Lines(string(script)) {
		line = strings.NewReplacer("$ID", created.ID, "$TASK", created.Task).Replace(strings.TrimSpace(line))
		if line == "" || line[0] == '#' {
			continue
		}

		w := httptest.NewRecorder()
		api.ServeHTTP(w, parseRequest(t, line))
		body := strings.TrimSpace(w.Body.String())
		if w.Code >= http.StatusMultipleChoices {
			t.Errorf("%s: got %d %s", line, w.Code, body)
		} else if body == "[]" || body == "null" {
			t.Errorf("%s: got %s, which matches any type: create something first", line, body)
		}
		_ = json.Unmarshal([]byte(body), &created) // most responses have neither field
	}

	if err := contract.Err(); err != nil {
		t.Error(err)
	}
	for _, op := range httpapi.Operations() {
		if !op.IsInternal && !contract.HasSucceeded(op.ID) {
			t.Errorf("%s has no successful request for %s %s", file, op.Method, op.Path)
		}
	}
}

// parseRequest returns the request for a line of the form METHOD PATH [BODY].
func parseRequest(t *testing.T, line string) *http.Request {
	method, rest, _ := strings.Cut(line, " ")
	path, body, hasBody := strings.Cut(rest, " ")
	if !strings.HasPrefix(path, "/") {
		path = shoalapi.Prefix + "/" + path
	}
	if hasBody {
		body += "\n"
	}

	r := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
	r.Header.Set("Content-Type", jsonType)
	if r.URL.Path == shoalapi.PathSwarmRestore {
		r.Header.Set("Content-Type", shoalapi.MediaTypeBackup)
	}
	return r
}

// checkExchange returns the contract's verdict on a request and a made-up response.
func checkExchange(t *testing.T, line string, status int, mediaType, body string) error {
	var contract apitest.Contract
	contract.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Content-Type", mediaType)
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	})).ServeHTTP(httptest.NewRecorder(), parseRequest(t, line))
	return contract.Err()
}

// Real responses leave many fields out, so this test sends each type with no field set and with all fields set.
func TestSchemasAcceptEveryField(t *testing.T) {
	encode := func(body httpapi.Body, depth int) string {
		if body.Type == nil {
			return ""
		}

		value := reflect.New(body.Type)
		fillValue(value.Elem(), depth)
		text, err := json.Marshal(value.Interface())
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}

	for _, op := range httpapi.Operations() {
		for _, depth := range []int{0, 2, 4, fullDepth} {
			line := op.Method + " " + shoalapi.Pattern(op.Path).For("web") + " " + encode(op.Request, depth)
			err := checkExchange(t, strings.TrimSpace(line), 200, op.Response.MediaType, encode(op.Response, depth))
			if err != nil {
				t.Error(err)
			}
		}
	}
}

func TestContractFindsDifferences(t *testing.T) {
	for _, tt := range []struct {
		request    string
		status     int
		body, want string
	}{
		{"POST dryruns", 200, `{"ID":7}`, "want string"},
		{"POST dryruns", 200, `{}`, "missing property 'ID'"},
		{"POST dryruns", 200, `{"ID":"a","More":1}`, "'More' not allowed"},
		{"POST dryruns", 200, ``, "is not JSON"},
		{"POST dryruns", 404, `{"error":"a"}`, "missing property 'message'"},
		{"POST dryruns?more=1", 200, `{"ID":"a"}`, `"more" is not described`},
		{`POST dryruns {"More":1}`, 200, `{"ID":"a"}`, "request's body is not described"},
		{`POST edge/enable {"More":1}`, 200, ``, "'More' not allowed"},
		{"POST edge/disable", 200, `{}`, "response's body is not described"},
		{"POST swarm/backup", 200, `{}`, "got media type"},
	} {
		err := checkExchange(t, tt.request, tt.status, jsonType, tt.body)
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s with response %s: got %v, want %q", tt.request, tt.body, err, tt.want)
		}
	}
}

// fullDepth reaches the innermost fields of a service's spec, and ends the recursion of types that contain themselves.
const fullDepth = 16

// newSample returns a value in which every field is set.
func newSample[T any]() (sample T) {
	fillValue(reflect.ValueOf(&sample).Elem(), fullDepth)
	return sample
}

// fillValue sets v and what it contains, down to a depth, to values that JSON does not omit.
func fillValue(v reflect.Value, depth int) {
	if depth == 0 || !v.CanSet() {
		return
	}

	switch kind := v.Kind(); {
	case kind == reflect.Bool:
		v.SetBool(true)
	case kind == reflect.String, v.CanInt(), v.CanUint(), v.CanFloat():
		v.Set(reflect.ValueOf('1').Convert(v.Type())) // as a byte, a digit is also valid raw JSON
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fillValue(v.Elem(), depth)
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fillValue(v.Index(0), depth-1)
	case kind == reflect.Map:
		element := reflect.New(v.Type().Elem()).Elem()
		fillValue(element, depth-1)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.Zero(v.Type().Key()), element)
	case kind == reflect.Struct:
		for _, field := range v.Fields() {
			fillValue(field, depth-1)
		}
	}
}
