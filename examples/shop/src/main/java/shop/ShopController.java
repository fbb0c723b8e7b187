package shop;

import jakarta.validation.Valid;
import jakarta.validation.constraints.Positive;
import jakarta.validation.constraints.PositiveOrZero;
import java.util.Optional;
import org.springframework.dao.DataAccessException;
import org.springframework.http.HttpStatus;
import org.springframework.http.ProblemDetail;
import org.springframework.transaction.TransactionException;
import org.springframework.web.bind.annotation.DeleteMapping;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PutMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;
import waltz.client.InDoubtException;
import waltz.client.UnavailableException;

/** The HTTP interface. Every request is idempotent, so a caller repeats it after a 503 or a broken connection. */
@RestController
@RequestMapping("/products/" + ShopController.PRODUCT)
class ShopController {
    // Only names that the database accepts may reach the log: `apply` can't reject a committed transaction.
    static final String PRODUCT = "{product:[\\w-]{1,64}}";
    private static final String REFERENCE = "{reference:[\\w-]{1,64}}";

    /** The body of a delivery or an order. */
    record Pieces(@Positive int quantity) {
    }

    /** The transaction that has a delivery, an order or a cancellation. */
    record Receipt(long transaction) {
    }

    /** The stock of a product, as of a transaction. */
    record Availability(long quantity, long transaction) {
    }

    private final Shop shop;

    ShopController(Shop shop) {
        this.shop = shop;
    }

    @PutMapping("/deliveries/" + REFERENCE)
    Receipt deliver(@PathVariable String product, @PathVariable String reference, @Valid @RequestBody Pieces pieces) {
        return new Receipt(shop.deliver(new Item(product, reference, pieces.quantity())));
    }

    @PutMapping("/orders/" + REFERENCE)
    Receipt order(@PathVariable String product, @PathVariable String reference, @Valid @RequestBody Pieces pieces) {
        return new Receipt(shop.order(new Item(product, reference, pieces.quantity())));
    }

    @DeleteMapping("/orders/" + REFERENCE)
    Receipt cancel(@PathVariable String product, @PathVariable String reference) {
        return new Receipt(shop.cancel(product, reference));
    }

    @GetMapping
    Availability stock(@PathVariable String product, @RequestParam Optional<@PositiveOrZero Long> after) {
        Stock stock = shop.stock(product, after)
            .orElseThrow(() -> new ResponseStatusException(HttpStatus.NOT_FOUND, "There is no such product"));
        return new Availability(stock.quantity(), stock.transactionId());
    }

    // Plumbing

    @ExceptionHandler({UnavailableException.class, InDoubtException.class,
        DataAccessException.class, TransactionException.class})
    ProblemDetail unavailable(RuntimeException error) {
        return ProblemDetail.forStatusAndDetail(HttpStatus.SERVICE_UNAVAILABLE, error.getMessage());
    }
}
