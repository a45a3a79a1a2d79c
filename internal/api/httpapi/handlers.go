package httpapi

import (
	"context"
	"net/http"
)

// These handlers serve the routes that only pass a request to one method of a backend, and respond with its result.
// They take the backend apart from its method, because a backend may be nil:
//
//	get("/nodes/{id}", a.withControl(serveResultFor(a.Control, Control.Node)))

// serveResult returns the handler for a method without arguments.
func serveResult[B, Out any](backend B, method func(B, context.Context) (Out, error)) handlerFunc {
	return serveResultFor(backend, func(b B, ctx context.Context, _ string) (Out, error) { return method(b, ctx) })
}

// serveResultFor returns the handler for a method that takes the variable in the route's pattern.
func serveResultFor[B, Out any](backend B, method func(B, context.Context, string) (Out, error)) handlerFunc {
	return func(c *call) error {
		out, err := method(backend, c.Context(), c.pathParam)
		if err != nil {
			return err
		}
		return c.writeJSON(http.StatusOK, out)
	}
}

// serveRequest returns the handler for a method that takes the request's JSON body.
func serveRequest[B, In, Out any](backend B, method func(B, context.Context, In) (Out, error)) handlerFunc {
	return serveRequestFor(backend, func(b B, ctx context.Context, _ string, in In) (Out, error) {
		return method(b, ctx, in)
	})
}

// serveRequestFor returns the handler for a method that takes the variable in the route's pattern, and the JSON body.
func serveRequestFor[B, In, Out any](backend B, method func(B, context.Context, string, In) (Out, error)) handlerFunc {
	return func(c *call) error {
		var in In
		if err := c.readJSON(&in); err != nil {
			return err
		}

		out, err := method(backend, c.Context(), c.pathParam, in)
		if err != nil {
			return err
		}
		return c.writeJSON(http.StatusOK, out)
	}
}

// serveAction returns the handler for a method without arguments or result.
func serveAction[B any](backend B, method func(B, context.Context) error) handlerFunc {
	return func(c *call) error { return method(backend, c.Context()) }
}

// serveActionFor returns the handler for a method that takes the variable in the route's pattern, and has no result.
func serveActionFor[B any](backend B, method func(B, context.Context, string) error) handlerFunc {
	return func(c *call) error { return method(backend, c.Context(), c.pathParam) }
}

// serveChange returns the handler for a method that takes the request's JSON body, and has no result.
func serveChange[B, In any](backend B, method func(B, context.Context, In) error) handlerFunc {
	return serveChangeFor(backend, func(b B, ctx context.Context, _ string, in In) error { return method(b, ctx, in) })
}

// serveChangeFor is [serveChange] for a method that also takes the variable in the route's pattern.
func serveChangeFor[B, In any](backend B, method func(B, context.Context, string, In) error) handlerFunc {
	return func(c *call) error {
		var in In
		if err := c.readJSON(&in); err != nil {
			return err
		}
		return method(backend, c.Context(), c.pathParam, in)
	}
}

// serveList returns the handler for a method that lists what matches the query's filters.
func serveList[B, T any](backend B, method func(B, context.Context, map[string][]string) ([]T, error)) handlerFunc {
	return func(c *call) error {
		filters, err := c.filters()
		if err != nil {
			return err
		}

		list, err := method(backend, c.Context(), filters)
		if err != nil {
			return err
		}
		return c.writeJSONList(elements(list))
	}
}
