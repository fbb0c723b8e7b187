package shop;

import org.springframework.data.repository.CrudRepository;

/** The stock, by product. */
interface StockRepository extends CrudRepository<Stock, String> {
}
