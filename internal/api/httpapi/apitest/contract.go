package apitest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"shoal.dev/shoal/internal/api/httpapi"
	"shoal.dev/shoal/internal/api/httpapi/openapi"
)

// Contract compares the traffic of Shoal's own routes with their OpenAPI description: every response, and every
// request that succeeds. The zero value is ready for concurrent use.
type Contract struct {
	mu        sync.Mutex
	errs      []error
	succeeded map[string]bool // by operation ID
}

var listOperations = sync.OnceValue(httpapi.Operations)

// Wrap returns a handler that serves api and checks its traffic.
func (c *Contract) Wrap(api http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pattern, _ := httpapi.RouteOf(r)
		for _, op := range listOperations() {
			if op.Method == r.Method && op.Path == pattern {
				c.serve(op, api, w, r)
				return
			}
		}
		api.ServeHTTP(w, r)
	})
}

// Err returns all differences from the description so far, or nil.
func (c *Contract) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return errors.Join(c.errs...)
}

// HasSucceeded reports whether a successful response of the operation has been checked.
func (c *Contract) HasSucceeded(operationID string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.succeeded[operationID]
}

func (c *Contract) serve(op httpapi.Operation, api http.Handler, w http.ResponseWriter, r *http.Request) {
	var request bytes.Buffer
	if op.Request.Type != nil {
		r = r.WithContext(r.Context()) // a copy, because the server still needs the original body
		r.Body = io.NopCloser(io.TeeReader(r.Body, &request))
	}
	response := &responseCopy{ResponseWriter: w}
	api.ServeHTTP(response, r)

	var err error
	switch {
	case response.status == 0:
		return // the handler took over the connection
	case response.status == http.StatusOK:
		err = errors.Join(checkRequest(op, r, request.Bytes()), checkResponse(op, response))
	default:
		err = validate(response.body.Bytes(), "components", "responses", "Error", "content", response.mediaType())
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.errs = append(c.errs, fmt.Errorf("%s %s (status %d) differs from its route's description: %w",
			r.Method, r.URL, response.status, err))
	}
	if c.succeeded == nil {
		c.succeeded = map[string]bool{}
	}
	if response.status == http.StatusOK {
		c.succeeded[op.ID] = true
	}
}

func checkRequest(op httpapi.Operation, r *http.Request, body []byte) error {
	query := r.URL.Query()
	for name := range query {
		if !slices.ContainsFunc(op.Params, func(p httpapi.Param) bool { return p.Name == name }) {
			return fmt.Errorf("the parameter %q is not described", name)
		}
	}

	if op.Request.MediaType == "" && r.ContentLength > int64(len("null\n")) {
		return errors.New("the request's body is not described")
	}
	if len(body) == 0 {
		return nil
	}
	return validate(body, "paths", op.Path, strings.ToLower(op.Method), "requestBody", "content", op.Request.MediaType)
}

func checkResponse(op httpapi.Operation, response *responseCopy) error {
	want, body := op.Response, response.body.Bytes()
	switch {
	case want.MediaType == "" && len(body) > 0:
		return errors.New("the response's body is not described")
	case len(body) > 0 && response.mediaType() != want.MediaType:
		return fmt.Errorf("got media type %q, want %q", response.mediaType(), want.MediaType)
	case want.Type == nil:
		return nil
	}

	values := [][]byte{body}
	if want.IsStream {
		values = slices.Collect(bytes.Lines(body))
	}
	location := []string{"paths", op.Path, strings.ToLower(op.Method), "responses", "200", "content", want.MediaType}
	for _, value := range values {
		if err := validate(value, location...); err != nil {
			return err
		}
	}
	return nil
}

const documentURL = "urn:shoal:openapi"

// compilerMu guards the compiler, which caches the schemas for all tests of a package.
var compilerMu sync.Mutex

var loadCompiler = sync.OnceValues(func() (*jsonschema.Compiler, error) {
	document, err := openapi.Build(listOperations(), openapi.Options{ForbidsUnknownFields: true})
	if err != nil {
		return nil, err
	}

	// The compiler takes only the types of decoded JSON.
	text, err := json.Marshal(document)
	must(err)
	decoded, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	must(err)

	compiler := jsonschema.NewCompiler()
	compiler.AssertFormat()
	return compiler, compiler.AddResource(documentURL, decoded)
})

// validate checks a JSON text against the schema of the media type object at a location in the document.
func validate(text []byte, location ...string) error {
	compiler, err := loadCompiler()
	if err != nil {
		return err
	}
	value, err := jsonschema.UnmarshalJSON(bytes.NewReader(text))
	if err != nil {
		return fmt.Errorf("%.80q is not JSON: %w", text, err)
	}

	pointer := documentURL + "#"
	for _, key := range location {
		pointer += "/" + url.PathEscape(strings.ReplaceAll(key, "/", "~1"))
	}

	compilerMu.Lock()
	defer compilerMu.Unlock()
	schema, err := compiler.Compile(pointer + "/schema")
	if err != nil {
		return err
	}
	return schema.Validate(value)
}

// responseCopy keeps what a handler writes. Its status is 0 until the response has started.
type responseCopy struct {
	http.ResponseWriter
	status int
	body   bytes.Buffer
}

func (w *responseCopy) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

func (w *responseCopy) Write(b []byte) (int, error) {
	if w.status == 0 {
		w.status = http.StatusOK
	}
	w.body.Write(b)
	return w.ResponseWriter.Write(b)
}

func (w *responseCopy) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *responseCopy) mediaType() string {
	mediaType, _, _ := strings.Cut(w.Header().Get("Content-Type"), ";")
	return mediaType
}
