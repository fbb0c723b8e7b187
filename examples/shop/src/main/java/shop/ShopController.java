package shop;

import jakarta.validation.Valid;
import jakarta.validation.constraints.NotNull;
import jakarta.validation.constraints.Pattern;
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
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.ResponseStatus;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.server.ResponseStatusException;
import waltz.client.WaltzClientRuntimeException;

/** The HTTP interface. Every request is idempotent, so a caller repeats it after a 503 or a broken connection. */
@RestController
class ShopController {
    // Only names that the database accepts may reach the log: `apply` can't reject a committed transaction.
    private static final String NAME = "[\\w-]{1,64}";
    private static final String PRODUCT = "/products/{product:" + NAME + "}";
    private static final String DELIVERY = PRODUCT + "/deliveries/{reference:" + NAME + "}";
    private static final String ORDER = PRODUCT + "/orders/{reference:" + NAME + "}";

    /** The body of a delivery or an order. */
    record Pieces(@Positive int quantity) {
    }

    /** The body of a payment. */
    record Buyer(@NotNull @Pattern(regexp = NAME) String customer,
        @NotNull @Pattern(regexp = "[!-~]{1,64}@[!-~]{1,255}") String email) {
    }

    /** The transaction that has a delivery, an order, a payment or a cancellation. */
    record Receipt(long transaction) {
    }

    /** The stock of a product, as of a transaction. */
    record Availability(long quantity, long transaction) {
    }

    private final Shop shop;

    ShopController(Shop shop) {
        this.shop = shop;
    }

    @PutMapping(DELIVERY)
    Receipt deliver(@PathVariable String product, @PathVariable String reference, @Valid @RequestBody Pieces pieces) {
        return new Receipt(shop.deliver(new Item(product, reference, pieces.quantity())));
    }

    @PutMapping(ORDER)
    Receipt order(@PathVariable String product, @PathVariable String reference, @Valid @RequestBody Pieces pieces) {
        return new Receipt(shop.order(new Item(product, reference, pieces.quantity())));
    }

    @PutMapping(ORDER + "/payment")
    Receipt pay(@PathVariable String product, @PathVariable String reference, @Valid @RequestBody Buyer buyer) {
        return new Receipt(shop.pay(product, reference, buyer.customer(), buyer.email()));
    }

    @DeleteMapping(ORDER)
    Receipt cancel(@PathVariable String product, @PathVariable String reference) {
        return new Receipt(shop.cancel(product, reference));
    }

    @GetMapping(PRODUCT)
    Availability stock(@PathVariable String product, @RequestParam Optional<@PositiveOrZero Long> after) {
        Stock stock = shop.stock(product, after)
            .orElseThrow(() -> new ResponseStatusException(HttpStatus.NOT_FOUND, "There is no such product"));
        return new Availability(stock.quantity(), stock.transactionId());
    }

    @DeleteMapping("/customers/{customer:" + NAME + "}")
    @ResponseStatus(HttpStatus.NO_CONTENT)
    void erase(@PathVariable String customer) {
        shop.erase(customer);
    }

    // Plumbing

    @ExceptionHandler({WaltzClientRuntimeException.class, DataAccessException.class, TransactionException.class})
    ProblemDetail unavailable(RuntimeException error) {
        return ProblemDetail.forStatusAndDetail(HttpStatus.SERVICE_UNAVAILABLE, error.getMessage());
    }
}
