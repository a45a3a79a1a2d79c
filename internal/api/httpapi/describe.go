package httpapi

import (
	"reflect"
	"strings"

	"github.com/moby/moby/api/types"

	"shoal.dev/shoal/internal/cluster/shoalapi"
)

const mediaTypeTar = "application/x-tar"

// Operation describes one of Shoal's own routes. `go generate ./docs` writes the OpenAPI description and the tables of
// the API reference from the operations. Texts are Markdown, with links relative to docs/reference.
type Operation struct {
	Method string
	Path   string
	Needs  Needs
	// ID names the operation's method in generated clients, so a released ID must not change.
	ID string
	// Summary says what the route does. Details follow its first sentence.
	Summary  string
	Params   []Param
	Request  Body
	Response Body
	// IsInternal means that the route exists for Shoal's own programs, and is of no use to other clients.
	IsInternal bool
	// WorksOnAnyNode means that the route does not need a manager.
	WorksOnAnyNode bool
}

// Body describes the body of a request or of a successful response. The zero value is an empty body.
type Body struct {
	MediaType string
	// Type is the type of the JSON value, or nil if the body is not JSON.
	Type reflect.Type
	// IsStream means that the body has one value of the type on each line.
	IsStream bool
}

// Param describes a query parameter.
type Param struct {
	Name string
	// Type is a slice if the parameter can be repeated.
	Type       reflect.Type
	Summary    string
	IsRequired bool
}

// Operations returns an operation for each route below [shoalapi.Prefix], even for a route without a description.
func Operations() []Operation {
	var all []Operation
	for _, r := range new(api).routes() {
		if strings.HasPrefix(r.pattern, shoalapi.Prefix+"/") {
			op := r.operation
			op.Method, op.Path, op.Needs = r.method, r.pattern, r.needs
			all = append(all, op)
		}
	}
	return all
}

// describe returns r with [Operation.ID] and [Operation.Summary], which every route below [shoalapi.Prefix] must have.
func (r route) describe(id, summary string) route {
	r.operation.ID, r.operation.Summary = id, summary
	return r
}

// query returns r with the description of its query parameters.
func (r route) query(params ...Param) route {
	r.operation.Params = params
	return r
}

// takes returns r as a route whose request is JSON of the sample's type.
func (r route) takes(sample any) route {
	r.operation.Request = Body{MediaType: types.MediaTypeJSON, Type: reflect.TypeOf(sample)}
	return r
}

// takesMedia returns r as a route whose request is not JSON.
func (r route) takesMedia(mediaType string) route {
	r.operation.Request = Body{MediaType: mediaType}
	return r
}

// returns returns r as a route whose response is JSON of the sample's type. Pass a pointer if it can be null.
func (r route) returns(sample any) route {
	r.operation.Response = Body{MediaType: types.MediaTypeJSON, Type: reflect.TypeOf(sample)}
	return r
}

// returnsLines returns r as a route that streams JSON values of the sample's type, one on each line.
func (r route) returnsLines(mediaType string, sample any) route {
	r.operation.Response = Body{MediaType: mediaType, Type: reflect.TypeOf(sample), IsStream: true}
	return r
}

// returnsMedia returns r as a route whose response is not JSON.
func (r route) returnsMedia(mediaType string) route {
	r.operation.Response = Body{MediaType: mediaType}
	return r
}

// internal returns r with [Operation.IsInternal]. That does not restrict who may call the route; package gate does.
func (r route) internal() route {
	r.operation.IsInternal = true
	return r
}

// worksOnAnyNode returns r with [Operation.WorksOnAnyNode].
func (r route) worksOnAnyNode() route {
	r.operation.WorksOnAnyNode = true
	return r
}

func textParam(name, summary string) Param { return newParam[string](name, summary) }
func boolParam(name, summary string) Param { return newParam[bool](name, summary) }
func intParam(name, summary string) Param  { return newParam[int](name, summary) }
func listParam(name, summary string) Param { return newParam[[]string](name, summary) }

func newParam[T any](name, summary string) Param {
	return Param{Name: name, Type: reflect.TypeFor[T](), Summary: summary}
}

// required returns p as a parameter that every request must have.
func (p Param) required() Param {
	p.IsRequired = true
	return p
}
