package example.inbox;

import io.lettuce.core.RedisException;
import org.hibernate.exception.DataException;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.dao.DataAccessException;
import org.springframework.http.HttpStatus;
import org.springframework.http.ProblemDetail;
import org.springframework.http.ResponseEntity;
import org.springframework.transaction.TransactionException;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.RestControllerAdvice;
import seqsvr.SeqClient;
import seqsvr.SeqError;

@RestControllerAdvice
class ErrorAnswers {
  private static final Logger LOG = LoggerFactory.getLogger(ErrorAnswers.class);

  @ExceptionHandler({
    RedisException.class,
    SeqClient.LateException.class,
    IllegalArgumentException.class,
    DataAccessException.class,
    TransactionException.class
  })
  ResponseEntity<ProblemDetail> answer(RuntimeException error) {
    HttpStatus status = statusOf(error);
    String code = SeqError.codeOf(error);
    if (status.is5xxServerError() && !"CLOSED".equals(code)) LOG.warn("a request failed", error);
    var answer = ResponseEntity.status(status);
    if (status == HttpStatus.SERVICE_UNAVAILABLE) answer.header("Retry-After", "1");
    // The database's messages stay in the log, because they contain SQL.
    String detail = code == null ? null : error.getMessage();
    return answer.body(ProblemDetail.forStatusAndDetail(status, detail));
  }

  private static HttpStatus statusOf(RuntimeException error) {
    String code = SeqError.codeOf(error);
    if (error.getCause() instanceof DataException) return HttpStatus.BAD_REQUEST;
    if ("INVALID_ARGUMENT".equals(code)) return HttpStatus.INTERNAL_SERVER_ERROR;
    return HttpStatus.SERVICE_UNAVAILABLE; // A sender retries with the same id.
  }
}
