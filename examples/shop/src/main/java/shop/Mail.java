package shop;

import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.Map;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.stereotype.Component;
import tools.jackson.databind.json.JsonMapper;

/** Sends mail through a provider's HTTP interface. */
@Component
class Mail {
    private final HttpClient http = HttpClient.newHttpClient();
    private final URI url;

    Mail(@Value("${shop.mail-url}") String url) {
        this.url = URI.create(url);
    }

    /** A job can run twice, so the provider has to ignore a repeated key. */
    void send(String to, String text, String idempotencyKey) throws IOException, InterruptedException {
        String body = JsonMapper.shared().writeValueAsString(Map.of("to", to, "text", text));
        HttpRequest request = HttpRequest.newBuilder(url).timeout(Duration.ofSeconds(20))
            .header("Idempotency-Key", idempotencyKey).header("Content-Type", "application/json")
            .POST(HttpRequest.BodyPublishers.ofString(body)).build();
        int status = http.send(request, HttpResponse.BodyHandlers.discarding()).statusCode();
        if (status / 100 != 2) {
            // Operators see a job's errors, so this does not name the recipient.
            throw new IOException("the mail provider has answered " + status);
        }
    }
}
