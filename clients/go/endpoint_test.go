package seqsvr_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"seqsvr"
)

// The example services run the whole protocol. These tests cover what is specific to Go.

func answerOf(t *testing.T, g *gateway, options seqsvr.EndpointOptions[string, int64]) *httptest.ResponseRecorder {
	g.on("SEQ.STABLE", stableRow("a", "1"))
	feed, err := seqsvr.NewFeed(g.client, seqsvr.FeedOptions[string, int64]{
		Read: func(context.Context, string, int64, int) ([]int64, error) { return []int64{1}, nil },
		Seq:  func(seq int64) int64 { return seq },
	})
	is(t, err, nil)
	recorder := httptest.NewRecorder()
	feed.Endpoint(options).ServeHTTP(recorder, httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/", nil))
	return recorder
}

func admitting(access seqsvr.Access[string]) func(*http.Request) (*seqsvr.Access[string], error) {
	return func(*http.Request) (*seqsvr.Access[string], error) { return &access, nil }
}

func dataOf(_ int64, access *seqsvr.Access[string]) any { return access.Data }

func TestAnEndpointSendsWhatToJSONReturnsWithTheSuffixOfAllLibraries(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		access := seqsvr.Access[string]{User: "adé", ID: "a", Version: "v1", Data: "guest"}
		answer := answerOf(t, g, seqsvr.EndpointOptions[string, int64]{Authorize: admitting(access), ToJSON: dataOf})
		equal(t, answer.Body.String(), `{"rows":["guest"],"resume":"r1~e8b7be43~u9177a414","more":false,"reset":true}`)
	})
}

func TestAnEndpointAnswersTheMistakesOfItsApplicationWith500(t *testing.T) {
	for _, access := range []seqsvr.Access[string]{{ID: "a"}, {User: "ada", ID: "a", Data: func() {}}} {
		test(t, func(t *testing.T, g *gateway) {
			answer := answerOf(t, g, seqsvr.EndpointOptions[string, int64]{Authorize: admitting(access), ToJSON: dataOf})
			equal(t, answer.Code, http.StatusInternalServerError)
		})
	}
}

func TestAnEndpointEndsAnAuthorizeThatHangs(t *testing.T) {
	test(t, func(t *testing.T, g *gateway) {
		hang := func(r *http.Request) (*seqsvr.Access[string], error) {
			<-r.Context().Done()
			return nil, r.Context().Err()
		}
		answer := answerOf(t, g, seqsvr.EndpointOptions[string, int64]{Authorize: hang, ToJSON: dataOf})
		equal(t, answer.Code, http.StatusServiceUnavailable)
		equal(t, strings.Contains(answer.Body.String(), "deadline"), false)
	})
}
